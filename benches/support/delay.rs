//! A TCP proxy that delivers everything later, in both directions, like a link between two sites.
//!
//! It limits no bandwidth: bytes that are sent while others are on their way arrive as much later.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Starts a proxy for an address, and returns its own. It runs until the benchmark ends.
pub fn start_proxy(to: String, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            // A server that is not ready yet refuses connections, and the client tries again.
            if let Ok(server) = TcpStream::connect(&to) {
                client.set_nodelay(true).unwrap();
                server.set_nodelay(true).unwrap();
                deliver(client.try_clone().unwrap(), server.try_clone().unwrap(), delay);
                deliver(server, client, delay);
            }
        }
    });
    address
}

/// Delivers one direction of a connection in the background, until one side closes it.
fn deliver(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, on_their_way) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in on_their_way {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The other direction may have closed it already.
        let _closed = to.shutdown(Shutdown::Both);
    });
}
