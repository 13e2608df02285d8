//! Slow disks, and long links between machines on one computer.
//!
//! A link is a TCP proxy that delivers everything later, in both directions. It limits no bandwidth: bytes that are
//! sent while others are on their way arrive as much later.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::kit::KillOnDrop;
use super::kit::port::kept_address;
use super::{Server, command, start_command};

/// Delays each sync of the log in a process of this store.
pub fn delay_syncs(pid: u32, millis: u32) -> KillOnDrop {
    let mut threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let writer = threads
        .find(|it| fs::read(it.path().join("comm")).is_ok_and(|name| name == b"log-writer\n"));
    let mut strace = Command::new("strace");
    strace.args([
        "-q",
        "-o",
        "/dev/null",
        "-e",
        &format!("inject=fdatasync:delay_exit={millis}ms"),
    ]);
    strace.arg("-p").arg(writer.expect("ETCD_OTHER names a build of this store").file_name());
    KillOnDrop(strace.spawn().expect("strace is in PATH"))
}

/// Starts a cluster whose links have this delay in each direction.
pub fn start_three(program: &OsStr, dir: &Path, delay: Duration) -> Vec<Server> {
    let mut machines: Vec<Server> = Vec::new();
    for name in ["node1", "node2", "node3"] {
        let address = kept_address();
        let port = address.rsplit(':').next().unwrap().to_owned();
        let mut command = command(program);
        command.args(["-c", "0", "-s", &port, "--advertise-peer", &start_proxy(address, delay)]);
        if let Some(first) = machines.first() {
            command.args(["-C", first.peer_url.trim_start_matches("http://")]);
        }
        machines.push(start_command(&mut command, &dir.join(name)));
    }
    machines
}

/// Returns the leader among the machines of a cluster.
pub fn leader_of(machines: &[Server]) -> &Server {
    machines.iter().find(|it| it.get("/leader").body.trim_end() == it.peer_url).unwrap()
}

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
