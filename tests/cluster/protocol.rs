//! Machines that speak another version of the peer protocol: both sides log which.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

use tempfile::TempDir;

use crate::support::{Server, etcd, eventually};

/// The offsets of the version and the kind in a header of 44 bytes.
const VERSION: usize = 4;
const KIND: usize = 5;
const REFUSAL: u8 = 5;

/// An empty frame of version 1.
fn frame(kind: u8) -> [u8; 44] {
    let mut header = [0; 44];
    header[..6].copy_from_slice(&[b'e', b't', b'c', b'd', 1, kind]);
    header
}

/// A machine of version 1: it responds to its own frames, and closes the connection on others.
fn machine_of_version_1() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut header) = (stream.unwrap(), [0; 44]);
            if stream.read_exact(&mut header).is_ok() && header[VERSION] == 1 {
                let _sent = stream.write_all(&frame(REFUSAL));
            }
        }
    });
    address
}

fn wait_for_warning(server: &Server, expected: &str) {
    eventually("the versions are logged", || {
        server.new_log_lines().iter().any(|line| line.contains(" WARN ") && line.contains(expected))
    });
}

#[test]
fn joining_machine_names_both_protocols() {
    let (dir, address) = (TempDir::new().unwrap(), machine_of_version_1());
    let mut command = etcd(&["-c", "0", "-s", "0", "-C", &address]);
    let server = Server::launch(command.arg("-d").arg(dir.path().join("late")));
    wait_for_warning(
        &server,
        &format!("no response from {address}: it uses peer protocol 1, and this machine 2"),
    );
}

#[test]
fn machine_with_another_protocol_is_logged_and_refused() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("node1"));
    let mut stream = TcpStream::connect(("127.0.0.1", server.ports().1.parse().unwrap())).unwrap();
    stream.write_all(&frame(1)).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    assert_eq!((response.len(), response[VERSION], response[KIND]), (44, 2, REFUSAL));
    wait_for_warning(&server, "it uses peer protocol 1, and this machine 2");
}
