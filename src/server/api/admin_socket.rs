//! The API on the admin socket, which authenticates the owner of the data directory as `root`.
//!
//! The owner can use it to restore access when all other credentials are lost.

use std::convert::Infallible;
use std::pin::pin;

use etcd_base::util::accept::accept_next;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_machine::operations::Node;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::UnixListener;
use tokio::task::JoinSet;

use super::clients::{Clients, Service};
use super::dispatch::respond;

/// Serves the admin socket until the machine closes.
pub(crate) async fn serve_admin_socket(listener: UnixListener, node: Node) {
    let mut shutdown = node.shutdown();
    let clients = Clients::for_owner(node);
    let (mut connections, failed) = (JoinSet::new(), RateLimit::default());
    let description = "connections on the admin socket";
    loop {
        let stream = tokio::select! {
            stream = accept_next(|| listener.accept(), description, &failed) => stream,
            Some(_) = connections.join_next() => continue,
            () = shutdown.begun() => break,
        };
        let clients = clients.clone();
        let response = move |request: Request<Incoming>| {
            let clients = clients.clone();
            async move {
                let result =
                    respond(&clients, Service::Full, &clients.new_connection(), request).await;
                Ok::<_, Infallible>(result.response().await)
            }
        };
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new());
        let served = http.serve_connection(TokioIo::new(stream), service_fn(response));
        let mut shutdown = shutdown.clone();
        task::spawn_in(&mut connections, async move {
            let mut served = pin!(served);
            // A client may disconnect at any time.
            let _ended = tokio::select! {
                ended = served.as_mut() => ended,
                () = shutdown.begun() => {
                    served.as_mut().graceful_shutdown();
                    served.await
                }
            };
        });
    }
    while connections.join_next().await.is_some() {}
}
