//! Clients that write to a cluster without a pause and without retries, while its machines are maintained.
#![allow(dead_code, reason = "each test program uses only a part")]

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::{StopOnDrop, WAIT_TIMEOUT, agent, eventually};

/// The number of writes that show that the clients go on.
const SOME: u64 = 100;

/// What the clients have seen.
#[derive(Debug, Default)]
pub struct Written {
    /// The number of acknowledged writes.
    pub count: u64,
    /// The last acknowledged value of each client's key.
    pub last: Vec<(String, u64)>,
    /// The writes that were sent, and not acknowledged.
    pub failures: Vec<String>,
    /// The longest time between two acknowledgements of one client, with its reconnections.
    pub longest_pause: Duration,
}

/// The clients while they write.
#[derive(Default)]
pub struct Writers {
    count: AtomicU64,
    ends: AtomicBool,
}

impl Writers {
    /// Runs `maintain` while so many clients write. They begin at different machines. Each stays with its
    /// machine, on one connection, until that refuses it or a write fails.
    pub fn during(
        cluster: &mut Cluster,
        clients: usize,
        maintain: impl FnOnce(&mut Cluster, &Self),
    ) -> Written {
        let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
        let (writers, urls) = (&Self::default(), &urls);
        thread::scope(|scope| {
            let writing = StopOnDrop(&writers.ends);
            let spawn = |client| scope.spawn(move || writers.write(client, urls));
            let clients: Vec<_> = (0..clients).map(spawn).collect();
            writers.go_on();
            maintain(cluster, writers);
            writers.go_on();
            drop(writing);
            let mut all =
                Written { count: writers.count.load(Ordering::Relaxed), ..Written::default() };
            for one in clients.into_iter().map(|client| client.join().unwrap()) {
                all.last.extend(one.last);
                all.failures.extend(one.failures);
                all.longest_pause = all.longest_pause.max(one.longest_pause);
            }
            all
        })
    }

    /// Waits until some more writes are acknowledged.
    pub fn go_on(&self) {
        let goal = self.count.load(Ordering::Relaxed) + SOME;
        eventually("more writes succeed", || self.count.load(Ordering::Relaxed) >= goal);
    }

    fn write(&self, client: usize, urls: &[String]) -> Written {
        let (agent, key) = (agent(WAIT_TIMEOUT), format!("/writers/{client}"));
        let (mut written, mut at, mut acknowledged) = (Written::default(), client, Instant::now());
        for value in (0..).take_while(|_| !self.ends.load(Ordering::Relaxed)) {
            let url = format!("{}/v1/keys{key}", urls[at % urls.len()]);
            let response = agent.put(&url).send_form([("value", u64::to_string(&value))]);
            let response = response.and_then(|mut response| {
                Ok((response.status(), response.body_mut().read_to_string()?))
            });
            match response {
                Ok((status, _)) if status == 200 => {
                    written.longest_pause = written.longest_pause.max(acknowledged.elapsed());
                    (written.last, acknowledged) = (vec![(key.clone(), value)], Instant::now());
                    self.count.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
                Err(ureq::Error::Io(error)) if error.kind() == ErrorKind::ConnectionRefused => {}
                failure => written.failures.push(format!("{url}: {failure:?}")),
            }
            at += 1;
        }
        written
    }
}

impl Written {
    /// Checks that every running machine has the last acknowledged value of each key, or a later one.
    pub fn check_kept(&self, cluster: &Cluster) {
        for (server, (key, last)) in
            cluster.running().flat_map(|it| self.last.iter().map(move |last| (it, last)))
        {
            let value = server.get(&format!("/v1/keys{key}?raw=true")).body;
            assert!(
                value.parse::<u64>().is_ok_and(|value| value >= *last),
                "{key}: {value}, not {last}"
            );
        }
    }
}
