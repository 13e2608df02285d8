//! A slow link to a server.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// 10 Mbit/s.
const BYTES_PER_SECOND: u32 = 1_250_000;

/// Returns the URL of a proxy whose clients share a link of 10 Mbit/s to a server. It runs until the tests
/// end.
pub(crate) fn slow_link(url: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = format!("http://{}", listener.local_addr().unwrap());
    let (address, link) = (url.trim_start_matches("http://").to_owned(), Arc::new(()));
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let server = TcpStream::connect(&address).unwrap();
            let [mut to, mut from] = [&client, &server].map(|it| it.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to));
            let link = Arc::clone(&link);
            thread::spawn(move || forward(client, server, &link));
        }
    });
    proxy
}

/// Forwards the bytes of a client with its share of the rate. Each client holds a clone of `link`.
fn forward(mut client: TcpStream, mut server: TcpStream, link: &Arc<()>) -> io::Result<()> {
    let mut bytes = [0; 8 << 10];
    while let length @ 1.. = client.read(&mut bytes)? {
        let clients = u32::try_from(Arc::strong_count(link) - 1).unwrap();
        thread::sleep(Duration::from_secs(length as u64) * clients / BYTES_PER_SECOND);
        server.write_all(&bytes[..length])?;
    }
    Ok(())
}
