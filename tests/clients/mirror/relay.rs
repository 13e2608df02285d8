//! A relay in front of etcd, with which a test decides what happens first.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use super::Pair;
use crate::clients::caller::Caller;

/// Returns the URL of a relay to etcd for one connection. Before it passes on a key for the `nth` time, it calls
/// `interfere`, and disconnects if that returns `false`.
pub(super) fn relay(
    pair: &Pair,
    (key, nth): (&'static str, usize),
    interfere: fn(&Caller) -> bool,
) -> String {
    let (listener, caller) = (TcpListener::bind("127.0.0.1:0").unwrap(), pair.etcd());
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut server = TcpStream::connect(pair.source.url.trim_start_matches("http://")).unwrap();
    std::thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        let (mut buffer, mut seen) = (vec![0; 1 << 16], 0);
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            let received = &buffer[..length];
            let before = seen;
            seen += received.windows(key.len()).filter(|it| *it == key.as_bytes()).count();
            if (before < nth && nth <= seen && !interfere(&caller))
                || server.write_all(received).is_err()
            {
                break;
            }
        }
        [client, server].map(|stream| stream.shutdown(Shutdown::Both).is_ok())
    });
    url
}
