//! A machine whose standard error is not read.

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use tempfile::TempDir;

use crate::support::port::kept_port;
use crate::support::{KillOnDrop, agent, etcd, eventually, signal};

/// Starts a machine whose standard error takes no more bytes, as a stuck journald does. Returns it, the other end,
/// and its URL.
fn start(dir: &TempDir) -> (KillOnDrop, UnixStream, String) {
    let (mut log, reader) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write(&[b'\n'; 512]).is_ok() {}
    log.set_nonblocking(false).unwrap();

    let port = kept_port().to_string();
    let mut command = etcd(&["-c", &port, "-s", "0", "-d"]);
    let machine = command.arg(dir.path()).stderr(OwnedFd::from(log)).spawn().unwrap();
    (KillOnDrop(machine), reader, format!("http://127.0.0.1:{port}"))
}

fn until_it_writes(url: &str) {
    eventually("a write succeeds", || {
        let written = agent(Duration::from_secs(5))
            .post(format!("{url}/v1/keys/k"))
            .send_form([("value", "v")]);
        written.is_ok_and(|response| response.status() == 200)
    });
}

#[test]
fn machine_serves_and_stops_although_its_log_is_never_read() {
    let dir = TempDir::new().unwrap();
    let (mut machine, _unread, url) = start(&dir);
    until_it_writes(&url);
    signal(machine.0.id(), "-TERM");
    eventually("it has stopped", || machine.0.try_wait().unwrap().is_some_and(|it| it.success()));
}

#[test]
fn lines_that_were_held_up_and_the_last_words_arrive_in_order() -> io::Result<()> {
    let dir = TempDir::new()?;
    let (machine, mut reader, url) = start(&dir);
    until_it_writes(&url);

    let reading = std::thread::spawn(move || {
        let mut log = String::new();
        reader.read_to_string(&mut log).map(|_| log)
    });
    signal(machine.0.id(), "-TERM");
    let log = reading.join().unwrap()?;
    let lines: Vec<_> = log.trim().lines().collect();
    assert!(lines[0].contains(": machine "), "{lines:?}");
    assert!(lines[lines.len() - 1].ends_with("stopped; the log is complete on disk"), "{lines:?}");
    Ok(())
}
