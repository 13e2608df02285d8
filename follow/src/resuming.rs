//! A stream of any route that continues on another machine when one fails.
//!
//! ```text
//!  open the route, after the last item ─▶ validate each line ─▶ return its item
//!        ▲                                        │ fault
//!        └── pause after a complete round ◀── the next machine
//! ```
//!
//! A *round* is complete when each machine was tried. The pause after it grows exponentially, and is
//! randomized so that clients do not reconnect at the same time.
//!
//! A single machine cannot end the stream while another one is unavailable. That one may return
//! soon, and have the missing items. So the client keeps trying for a while.

use std::error::Error as _;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{ClusterId, EventNumber};
use futures_util::stream::{self, BoxStream};
use hyper::{Method, StatusCode};

use crate::client::Client;
use crate::error::{Fault, FollowError};
use crate::lines::Lines;
use crate::request::Request;
use crate::response::Response;

/// The timeout for the beginning of a response. A machine may take two seconds to look for the first
/// event of a stream.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of a response that is not streamed.
const MAX_SHORT_BYTES: usize = 64 << 10;

/// The maximum of the first pause, and of any pause.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// The rounds without an item, about a second, after which a follower without a callback reports a fault.
const SILENT_ROUNDS: u32 = 4;

/// The callback for faults. It gets the URL of the machine and the fault.
pub(crate) type OnFault = Arc<dyn Fn(&str, &Fault) + Send + Sync>;

/// A route of the API that responds with an endless stream, and the position in that stream.
pub(crate) trait Route: Send + 'static {
    /// What the stream consists of.
    type Item: Send;

    /// Opens the stream after the position, with [`Source::open`].
    fn open(&mut self, source: &mut Source) -> impl Future<Output = Result<Lines, Fault>> + Send;

    /// Returns an item that needs no further line.
    fn pending(&mut self) -> Option<Self::Item> {
        None
    }

    /// Returns whether the items so far last if the connection fails. Otherwise they do not end a series of failures.
    fn keeps_progress(&self) -> bool {
        true
    }

    /// Validates a complete line, and advances the position.
    fn read(&mut self, line: &[u8]) -> Result<Step<Self::Item>, Fault>;

    /// Returns the last event before the position, for [`FollowError::Gone`].
    fn last_event(&self) -> EventNumber;
}

/// What a line of a stream is.
pub(crate) enum Step<T> {
    Item(T),
    /// The machine has nothing to send. Its health is checked, because it may lag behind.
    Heartbeat,
    /// Neither of these, such as a part of an item.
    Nothing,
}

/// Returns the items of a route: each one once, in order. The stream connects when it is first
/// polled, and ends after an error. Cancelling a wait loses no item.
pub(crate) fn resume<R: Route>(
    route: R,
    source: Result<Source, FollowError>,
) -> BoxStream<'static, Result<R::Item, FollowError>> {
    let source = match source {
        Ok(source) => source,
        Err(error) => return Box::pin(stream::once(async { Err(error) })),
    };
    Box::pin(stream::try_unfold((route, source), |(mut route, mut source)| async move {
        loop {
            match source.next(&mut route).await {
                Ok(item) => return Ok(Some((item, (route, source)))),
                Err(fault) => source.fail_over(fault, route.last_event()).await?,
            }
        }
    }))
}

/// The cluster that a stream is read from.
pub(crate) struct Source {
    client: Client,
    /// Its id, once that is known.
    cluster: Option<ClusterId>,
    silence: Duration,
    on_fault: Option<OnFault>,
    /// The open stream.
    lines: Option<Lines>,
    failures: Failures,
}

/// The failed attempts since the last item.
#[derive(Default)]
struct Failures {
    /// The number of complete rounds, and of the attempts in the current one.
    rounds: u32,
    attempts: usize,
    /// The last potentially permanent fault in the current round, with the URL of the machine.
    lasting: Option<(String, Fault)>,
    /// The number of consecutive rounds with such a fault.
    lasting_rounds: u32,
    /// Whether a machine had a temporary fault in the current round.
    is_one_missing: bool,
}

impl Source {
    /// Fails if an address of the client is invalid.
    pub(crate) fn new(
        client: Client,
        cluster: Option<ClusterId>,
        silence: Duration,
        on_fault: Option<OnFault>,
    ) -> Result<Self, FollowError> {
        let client = client.validated().map_err(FollowError::Address)?;
        Ok(Self { client, cluster, silence, on_fault, lines: None, failures: Failures::default() })
    }

    /// Opens a stream at the current machine.
    pub(crate) async fn open(&mut self, request: Request) -> Result<Lines, Fault> {
        let response = self.send(request.streamed()).await?;
        Ok(self.lines_of(response))
    }

    /// Returns the stream in a response.
    pub(crate) fn lines_of(&self, response: Response) -> Lines {
        response.into_lines().timeout(self.silence)
    }

    /// Sends a request to the current machine. An error status is a fault, as is another cluster.
    pub(crate) async fn send(&mut self, request: Request) -> Result<Response, Fault> {
        let response = self.exchange(request).await?;
        self.check(response)
    }

    async fn exchange(&mut self, request: Request) -> Result<Response, Fault> {
        let request = request.timeout(RESPONSE_TIMEOUT).max_bytes(MAX_SHORT_BYTES);
        let response = self.client.send_once(&request).await?;
        // Another machine may have the address before the next request.
        self.client.disconnect();
        Ok(response)
    }

    fn check(&mut self, response: Response) -> Result<Response, Fault> {
        // An overloaded machine may respond without the id of its cluster.
        let (status, found) = (response.status.as_u16(), response.cluster());
        if let Some(found) = found.filter(|_| status < 500) {
            let expected = *self.cluster.get_or_insert(found);
            if found != expected {
                return Err(Fault::OtherCluster { found, expected });
            }
        }
        Err(match (status, found) {
            (200 | 204, Some(_)) => return Ok(response),
            (..400, None) => Fault::Unreadable("the response does not name its cluster".to_owned()),
            // Without the id, this is for example from a proxy, which knows no events.
            (410, Some(_)) => Fault::Gone(response.message()),
            (408 | 429 | 500.., _) => Fault::Unavailable { status, said: response.message() },
            _ => Fault::Refused { status, said: response.message() },
        })
    }

    /// Switches to the next machine after a fault. Fails if the fault is permanent.
    pub(crate) async fn fail_over(
        &mut self,
        fault: Fault,
        last_event: EventNumber,
    ) -> Result<(), FollowError> {
        let url = self.client.url().to_owned();
        self.report(&url, &fault);
        let failures = &mut self.failures;
        self.lines = None;
        self.client.switch_machine();
        if fault.permanent_after().is_some() {
            failures.lasting = Some((url, fault));
        } else {
            failures.is_one_missing = true;
        }
        failures.attempts += 1;
        if failures.attempts < self.client.machine_count() {
            return Ok(());
        }
        let Failures { rounds, lasting, lasting_rounds, is_one_missing, .. } =
            std::mem::take(failures);
        failures.rounds = rounds.saturating_add(1);
        if let Some((url, fault)) = lasting {
            failures.lasting_rounds = lasting_rounds + 1;
            if fault.is_permanent(failures.lasting_rounds, !is_one_missing) {
                return Err(fault.into_error(url, last_event));
            }
        }
        tokio::time::sleep(pause(failures.rounds)).await;
        Ok(())
    }

    /// Passes a fault to the callback. Without one, a lasting outage gets a line on the standard error, since a wrong address
    /// would otherwise look like a quiet cluster.
    fn report(&self, url: &str, fault: &Fault) {
        if let Some(on_fault) = &self.on_fault {
            on_fault(url, fault);
        } else if self.failures.rounds == SILENT_ROUNDS && self.failures.attempts == 0 {
            let cause = fault.source().map_or_default(|cause| format!(": {cause}"));
            // There is no other place to report a failure of this write.
            let _written = writeln!(io::stderr(), "etcd-follow: {url}: {fault}{cause}; retrying");
        }
    }

    /// Waits for the next item from the current machine.
    async fn next<R: Route>(&mut self, route: &mut R) -> Result<R::Item, Fault> {
        loop {
            let Some(lines) = &mut self.lines else {
                self.lines = Some(route.open(self).await?);
                // This machine provides the stream, so refusals of other machines are obsolete.
                self.failures.lasting.take_if(|(_, fault)| fault.permanent_after() == Some(1));
                self.learn_machines().await;
                continue;
            };
            if let Some(item) = route.pending() {
                return Ok(item);
            }
            match route.read(&lines.next_of_stream().await?)? {
                Step::Item(item) => {
                    if route.keeps_progress() {
                        self.failures = Failures::default();
                    }
                    return Ok(item);
                }
                Step::Heartbeat => self.check_health().await?,
                Step::Nothing => {}
            }
        }
    }

    async fn check_health(&mut self) -> Result<(), Fault> {
        let response = self.exchange(Request::new(Method::GET, "/health")).await?;
        // All machines report that at once, and only if nothing else is wrong.
        if !response.reports_data_limit() {
            match self.check(response) {
                Err(Fault::Unavailable { .. } | Fault::Refused { .. }) => {
                    return Err(Fault::Unhealthy);
                }
                response => drop(response?),
            }
        }
        (self.failures.rounds, self.failures.attempts) = (0, 0);
        self.learn_machines().await;
        Ok(())
    }

    /// Updates the list of machines, if the request succeeds.
    async fn learn_machines(&mut self) {
        if let Ok(response) = self.send(Request::new(Method::GET, "/v1/machines")).await
            && response.status == StatusCode::OK
        {
            // Each response is checked for its cluster, so a connection needs no check.
            // The machine in use stays known, as its health is checked while its stream lasts.
            let (url, mut list) = (self.client.url(), String::from_utf8_lossy(&response.body));
            if !list.split(',').any(|listed| listed.trim() == url) {
                list = format!("{list},{url}").into();
            }
            self.client.set_machines(list.as_bytes(), None);
        }
    }
}

/// Returns the pause after this many rounds: a random duration between half of the maximum and the
/// maximum.
///
/// # Panics
///
/// If the operating system provides no random numbers.
fn pause(rounds: u32) -> Duration {
    let max = FIRST_PAUSE.saturating_mul(1 << (rounds.clamp(1, 10) - 1)).min(MAX_PAUSE);
    let chance = getrandom::u32().expect("the operating system gives random numbers");
    max / 2 + (max / 2).mul_f64(f64::from(chance) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_up_to_its_maximum() {
        for (rounds, max) in [(1, 100), (2, 200), (3, 400), (7, 5000), (u32::MAX, 5000)] {
            let pause = pause(rounds).as_millis();
            assert!((max / 2..=max).contains(&pause), "{rounds}: {pause}");
        }
    }
}
