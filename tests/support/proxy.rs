//! A network of machines, each behind a proxy that can cut it off in one or both directions, or
//! limit its bandwidth.
//!
//! ```text
//! machine ─▶ proxy of the receiver ─▶ receiver
//!              │ the first frame names the sender (src/cluster/peers/frame.rs)
//!              └ drops the traffic if either of the two is cut off
//! ```
//!
//! A connection without frames, as that of an HTTP client, passes unless the receiver is cut off.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

/// The first bytes of a frame.
const MAGIC: &[u8] = b"etcd";

/// The position of the sender's id in a frame.
const SENDER: (usize, usize) = (20, 28);

/// How often an idle connection checks whether it is cut.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The size of a chunk on a slow link.
const QUANTUM: usize = 16 << 10;

/// The largest packet that passes a link which drops large ones.
const MTU: usize = 1450;

/// How a machine is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Its connections are closed, and new ones too.
    Closed,
    /// Its connections stay open, and the traffic is delivered after the cut.
    Late,
    /// Its connections stay open, but remain silent even after the cut.
    Silent,
}

/// The proxies. They run until the test ends.
#[derive(Default)]
pub struct Network {
    addresses: Vec<String>,
    machines: Arc<Machines>,
}

/// The state of all machines, in the order of their proxies.
#[derive(Default)]
struct Machines {
    known: Mutex<Vec<Machine>>,
    /// Signalled when a cut ends.
    healed: Condvar,
    /// The bandwidth of each link in bytes per second, if it is limited.
    rate: Mutex<Option<u32>>,
    /// Until when each link, from one machine to another, is busy.
    busy_until: Mutex<HashMap<(u64, usize, Way), Instant>>,
    /// The number of bytes that all links have carried.
    carried: AtomicU64,
}

#[derive(Default)]
struct Machine {
    /// Its id in frames, once it is known.
    id: Option<u64>,
    cut: Option<Cut>,
    /// Whether connections to it are silent. Those that it opens work.
    is_port_blocked: bool,
    /// Whether a connection falls silent once it sends more than `MTU` at once.
    drops_large: bool,
    /// The id of a machine that gets none of its responses.
    mute_towards: Option<u64>,
}

/// A direction on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Way {
    /// To the machine that accepted the connection.
    Forth,
    /// To the machine that opened the connection.
    Back,
}

impl Network {
    /// Starts a proxy for the next machine.
    pub fn add(&mut self, to: String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let called = self.addresses.len();
        self.addresses.push(listener.local_addr().unwrap().to_string());
        self.machines.lock().push(Machine::default());
        let machines = Arc::clone(&self.machines);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (to, machines) = (to.clone(), Arc::clone(&machines));
                // Either side may close the connection at any time.
                thread::spawn(move || pass(stream, &to, machines, called).is_ok());
            }
        });
    }

    /// The address of a machine's proxy.
    pub fn address(&self, at: usize) -> &str {
        &self.addresses[at]
    }

    /// Sets the id that a machine uses in frames.
    pub fn name(&self, at: usize, id: u64) {
        self.machines.lock()[at].id = Some(id);
    }

    /// Cuts a machine off: nothing sent from now on passes.
    pub fn cut(&self, at: usize, cut: Cut) {
        let mut machines = self.machines.lock();
        assert!(
            machines[at].id.is_some(),
            "its id is unknown, so its traffic cannot be recognised"
        );
        machines[at].cut = Some(cut);
    }

    /// Silences the connections to a machine. Those that it opens work in both directions.
    pub fn block_port(&self, at: usize) {
        self.machines.lock()[at].is_port_blocked = true;
    }

    /// Drops the large packets of the requests that a machine sends. TCP then delivers nothing after them.
    pub fn drop_large(&self, at: usize) {
        self.machines.lock()[at].drops_large = true;
    }

    /// Drops the responses of a machine to one other machine.
    pub fn drop_responses(&self, of: usize, to: usize) {
        let mut machines = self.machines.lock();
        machines[of].mute_towards = Some(machines[to].id.unwrap());
    }

    /// Limits the bandwidth of all links, in bytes per second.
    pub fn slow_down(&self, bytes_per_second: u32) {
        *self.machines.rate.lock().unwrap() = Some(bytes_per_second);
    }

    /// The number of bytes that all links have carried.
    pub fn bytes_sent(&self) -> u64 {
        self.machines.carried.load(Ordering::Relaxed)
    }

    /// Ends all cuts of a machine.
    pub fn heal(&self, at: usize) {
        let mut machines = self.machines.lock();
        machines[at] = Machine { id: machines[at].id, ..Machine::default() };
        self.machines.healed.notify_all();
    }
}

impl Machines {
    fn lock(&self) -> MutexGuard<'_, Vec<Machine>> {
        self.known.lock().unwrap()
    }
}

/// The link from one machine to another.
#[derive(Clone)]
struct Link {
    machines: Arc<Machines>,
    /// The machine that opened the connection; `None` for other clients.
    sender: Option<u64>,
    called: usize,
}

impl Link {
    fn cut(&self, machines: &[Machine]) -> Option<Cut> {
        let sender = machines.iter().find(|one| one.id.is_some() && one.id == self.sender);
        machines[self.called].cut.or(sender.and_then(|sender| sender.cut))
    }

    /// Whether traffic in this direction is dropped.
    fn is_lost(&self, way: Way) -> bool {
        let machines = self.machines.lock();
        let called = &machines[self.called];
        let is_mute = self.sender.is_some() && called.mute_towards == self.sender;
        called.is_port_blocked || (way == Way::Back && is_mute)
    }

    /// Whether a packet of this size is dropped.
    fn is_too_large(&self, bytes: usize, way: Way) -> bool {
        let is_sender =
            |one: &Machine| one.drops_large && one.id.is_some() && one.id == self.sender;
        bytes > MTU && way == Way::Forth && self.machines.lock().iter().any(is_sender)
    }

    /// Waits until the link has carried this many bytes.
    fn carry(&self, bytes: usize, way: Way) {
        self.machines.carried.fetch_add(bytes as u64, Ordering::Relaxed);
        let Some(rate) = *self.machines.rate.lock().unwrap() else { return };
        let link = (self.sender.unwrap_or(0), self.called, way);
        let mut busy_until = self.machines.busy_until.lock().unwrap();
        let until = busy_until.entry(link).or_insert_with(Instant::now);
        *until = (*until).max(Instant::now()) + Duration::from_secs(bytes as u64) / rate;
        let until = *until;
        drop(busy_until);
        thread::sleep(until.saturating_duration_since(Instant::now()));
    }

    /// Waits while traffic is held back, and returns any other kind of cut.
    fn wait(&self) -> Option<Cut> {
        let is_late = |machines: &mut Vec<Machine>| self.cut(machines) == Some(Cut::Late);
        let machines = self.machines.healed.wait_while(self.machines.lock(), is_late).unwrap();
        self.cut(&machines)
    }
}

/// Forwards a connection in both directions, once its sender is known.
fn pass(mut from: TcpStream, to: &str, machines: Arc<Machines>, called: usize) -> io::Result<()> {
    let (mut opening, sender) = opening(&mut from)?;
    let link = Link { machines, sender, called };
    match link.wait() {
        Some(Cut::Closed) => return Ok(()),
        Some(Cut::Silent) => return swallow(from),
        Some(Cut::Late) | None => {}
    }
    if link.is_lost(Way::Forth) {
        return swallow(from);
    }
    if has_ended(&mut from, &mut opening)? {
        return Ok(());
    }
    if link.is_too_large(opening.len(), Way::Forth) {
        return swallow(from);
    }
    let mut to = TcpStream::connect(to)?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    to.write_all(&opening)?;
    let (back, forth) = ((to.try_clone()?, from.try_clone()?), link.clone());
    thread::spawn(move || copy(back.0, back.1, &forth, Way::Back).is_ok());
    copy(from, to, &link, Way::Forth)
}

/// Reads the rest of what has arrived, and returns whether the sender has closed the connection.
/// Many connections that were held back may be closed, and must not all reach the receiver at once.
fn has_ended(from: &mut TcpStream, opening: &mut Vec<u8>) -> io::Result<bool> {
    from.set_nonblocking(true)?;
    let ended = match from.read_to_end(opening) {
        Ok(_) => true,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
        Err(error) => return Err(error),
    };
    from.set_nonblocking(false)?;
    Ok(ended)
}

/// Reads until the sender is known, or is known not to be a machine.
fn opening(from: &mut TcpStream) -> io::Result<(Vec<u8>, Option<u64>)> {
    let (begin, end) = SENDER;
    let (mut bytes, mut buffer) = (Vec::new(), [0; 64]);
    loop {
        let length = from.read(&mut buffer)?;
        bytes.extend(&buffer[..length]);
        let is_frame = MAGIC.starts_with(&bytes[..bytes.len().min(MAGIC.len())]);
        if length == 0 || !is_frame {
            return Ok((bytes, None));
        }
        if let Some(id) = bytes.get(begin..end) {
            let id = u64::from_le_bytes(id.try_into().expect("eight bytes"));
            return Ok((bytes, Some(id)));
        }
    }
}

/// Copies until one side closes the connection or the link is cut.
fn copy(mut from: TcpStream, mut to: TcpStream, link: &Link, way: Way) -> io::Result<()> {
    from.set_read_timeout(Some(LOOK_AGAIN))?;
    let mut buffer = vec![0; QUANTUM];
    loop {
        let read = from.read(&mut buffer);
        // Checked after reading, so that nothing sent after a cut passes.
        match (link.wait(), read) {
            // The other side stays open as long as this one does.
            (Some(Cut::Silent), _) => return swallow(from),
            (Some(Cut::Closed), _) | (_, Ok(0)) => break,
            (_, Ok(_)) if link.is_lost(way) => {}
            (_, Ok(length)) if link.is_too_large(length, way) => return swallow(from),
            (_, Ok(length)) => {
                link.carry(length, way);
                if to.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            (_, Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
            (_, Err(_)) => break,
        }
    }
    // They may be closed already.
    let _ended = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    Ok(())
}

/// Reads and discards everything, without a response.
fn swallow(mut from: TcpStream) -> io::Result<()> {
    from.set_read_timeout(None)?;
    io::copy(&mut from, &mut io::sink()).map(drop)
}
