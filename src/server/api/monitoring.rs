//! Two restricted ports: one for monitoring, and one for the web page.
//!
//! Monitoring systems often have neither a certificate nor a password for the machines. So there
//! can be a port that serves metrics and health without a user. It reveals no key, value or user;
//! restricting access to it is up to the operator. With TLS, it requires the certificates that the client
//! port requires.

use etcd_base::tls::ReloadableTls;
use etcd_machine::operations::Node;
use tokio::net::TcpListener;

use super::client_listener::ClientListener;
use super::client_port::ClientPort;
use super::clients::{ClientSlots, Clients, serve_port};

/// The connections of these ports. A browser opens only a few.
const SLOTS: ClientSlots = ClientSlots { regular: 32, reserve: 4 };

/// Serves metrics and health without authentication, until the machine closes.
pub(crate) async fn serve_monitoring(
    listeners: Vec<ClientListener>,
    node: Node,
    tls: Option<ReloadableTls>,
) {
    serve_port(listeners, "monitoring connections", SLOTS, Clients::for_monitoring(node, tls))
        .await;
}

/// Serves the same API as the client port, for users of the web page, until the machine closes.
pub(crate) async fn serve_page(listener: TcpListener, node: Node, port: ClientPort) {
    serve_port(vec![listener.into()], "web page connections", SLOTS, Clients::new(node, port))
        .await;
}
