//! Tests of requests to other machines.

use etcd_base::util::timeout;
use tokio::io::AsyncReadExt as _;

use super::*;
use crate::peers::hints::HINT_BYTES;
use crate::peers::testing::{Respond, peers_and_dialled, peers_with};
use crate::peers::{Appended, Incoming, PeerRefusal};

const TIMEOUT: Duration = Duration::from_millis(500);

/// How long the mock machine works on a request.
const BUSY: Duration = Duration::from_secs(3);

/// A machine that takes [`BUSY`] for each request, and sends keep-alives meanwhile.
#[derive(Clone, Debug)]
struct Busy;

impl Respond for Busy {
    async fn respond(
        &self,
        _request: Request,
        mut incoming: Incoming<'_>,
    ) -> Result<Response, PeerRefusal> {
        incoming.busy(tokio::time::sleep(BUSY)).await;
        Ok(Response::Appended(Appended::All))
    }
}

#[tokio::test(start_paused = true)]
async fn only_appends_may_exceed_their_timeout() {
    timeout::begin();
    let (peers, begun) = (peers_with(Busy), Instant::now());
    let result = peers.ask(NodeId(2), &Request::Barrier, &[], TIMEOUT).await;
    assert!(matches!(result, Err(CallError::Lost { .. })), "{result:?}");
    assert!(begun.elapsed() <= TIMEOUT);
    append(&peers).await;
    assert!(begun.elapsed() >= BUSY);
}

async fn append(peers: &Peers) {
    let (vote, time) = (etcd_log::Vote::default(), etcd_log::LogTime::default());
    let append = Request::Append { vote, previous: None, committed: None, time };
    let result = peers.ask(NodeId(2), &append, &[], TIMEOUT).await;
    assert!(result.is_ok(), "{result:?}");
}

/// A machine behind a link that carries 8 KiB a second.
#[derive(Debug)]
struct SlowLink(Arc<dyn Connect>);

impl Connect for SlowLink {
    fn connect<'a>(&'a self, address: &'a str, name: Option<&'a str>) -> network::Connecting<'a> {
        Box::pin(async move {
            let (here, link) = tokio::io::duplex(1 << 10);
            let (mut requests, mut back) = tokio::io::split(link);
            let (mut responses, mut forth) = tokio::io::split(self.0.connect(address, name).await?);
            tokio::spawn(async move { tokio::io::copy(&mut responses, &mut back).await });
            tokio::spawn(async move {
                while tokio::io::copy(&mut (&mut requests).take(1 << 10), &mut forth).await? > 0 {
                    tokio::time::sleep(Duration::from_millis(125)).await;
                }
                io::Result::Ok(())
            });
            Ok(Box::new(here) as _)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn large_append_on_a_slow_link_succeeds_as_long_as_it_moves() {
    timeout::begin();
    let link = SlowLink(Arc::clone(&peers_with(Busy).inner.network));
    let peers = Peers::new(NodeId(1), ClusterId(1), Arc::new(link));
    peers.learn(NodeId(2), "machine2:1");

    let begun = Instant::now();
    let append = Request::Append {
        vote: etcd_log::Vote::default(),
        previous: None,
        committed: None,
        time: etcd_log::LogTime::default(),
    };
    let result = peers.ask(NodeId(2), &append, &vec![7; 200 << 10], 4 * TIMEOUT).await;
    assert!(result.is_ok(), "{result:?}");
    assert!(begun.elapsed() > Duration::from_secs(25));
}

/// A connection that was opened before the name was known is not reused under that name.
#[tokio::test(start_paused = true)]
async fn connection_is_reused_for_the_same_machine_name() {
    timeout::begin();
    let (peers, dialled) = peers_and_dialled(Busy);
    let names = || std::mem::take(&mut *dialled.lock().unwrap());
    let name = |name: &str| peers.set_name(NodeId(2), &Arc::from(name));
    append(&peers).await;
    append(&peers).await;
    assert_eq!(names(), [None]);
    name("node2");
    append(&peers).await;
    name("node2");
    append(&peers).await;
    assert_eq!(names(), [Some("node2".to_owned())]);
    // The machine is renamed during a request.
    let renamed = async {
        tokio::time::sleep(BUSY / 2).await;
        name("other");
    };
    tokio::join!(append(&peers), renamed);
    append(&peers).await;
    assert_eq!(names(), [Some("other".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn hint_is_limited_and_not_stored() {
    timeout::begin();
    let peers = peers_with(Busy);
    let hint = |bytes| LeaderHint { node: NodeId(2), address: Arc::from("x".repeat(bytes)) };
    let result = peers.ask_hinted(&hint(HINT_BYTES), &Request::Barrier, &[], TIMEOUT).await;
    assert!(matches!(result, Err(CallError::Lost { .. })), "{result:?}");
    let result = peers.ask_hinted(&hint(HINT_BYTES + 1), &Request::Barrier, &[], TIMEOUT).await;
    assert!(matches!(result, Err(CallError::NotSent { .. })), "{result:?}");
    assert_eq!(peers.address(NodeId(2)).as_deref(), Some("machine2:1"));
}

/// A machine that responds to every request with `Removed`.
#[derive(Clone, Debug)]
struct Removing;

impl Respond for Removing {
    async fn respond(&self, _: Request, _: Incoming<'_>) -> Result<Response, PeerRefusal> {
        Err(PeerRefusal::Removed)
    }
}

#[tokio::test(start_paused = true)]
async fn hinted_address_must_belong_to_the_leader() {
    timeout::begin();
    let (peers, dialled) = peers_and_dialled(Removing);
    let request = Request::PreVote { last: None, address: Arc::from("machine1:1") };
    let hint = |node, number| LeaderHint {
        node: NodeId(node),
        address: Arc::from(format!("elsewhere{number}:1")),
    };
    let result = peers.ask_hinted(&hint(2, 0), &request, &[], TIMEOUT).await;
    assert!(matches!(result, Err(CallError::Refused { refusal: PeerRefusal::Removed, .. })));
    // Machine 2 responds at every address, where machine 3 is expected.
    for number in 0..100 {
        let result = peers.ask_hinted(&hint(3, number), &request, &[], TIMEOUT).await;
        let is_refused =
            matches!(result, Err(CallError::Refused { refusal: PeerRefusal::Removed, .. }));
        assert!(result.is_err() && !is_refused, "{result:?}");
    }
    assert!(dialled.lock().unwrap().len() < 10, "the number of addresses is limited");
}

/// A machine that sends keep-alives for ever, and no response.
#[derive(Clone, Debug)]
struct ForeverBusy;

impl Respond for ForeverBusy {
    async fn respond(
        &self,
        _request: Request,
        mut incoming: Incoming<'_>,
    ) -> Result<Response, PeerRefusal> {
        incoming.busy(std::future::pending()).await
    }
}

#[tokio::test(start_paused = true)]
async fn append_to_a_machine_that_stays_busy_times_out() {
    timeout::begin();
    let (peers, begun) = (peers_with(ForeverBusy), Instant::now());
    let (vote, time) = (etcd_log::Vote::default(), etcd_log::LogTime::default());
    let append = Request::Append { vote, previous: None, committed: None, time };
    let result = peers.ask(NodeId(2), &append, &[], TIMEOUT).await;
    assert!(matches!(result, Err(CallError::Lost { .. })), "{result:?}");
    assert!(begun.elapsed() < BUSY_TIMEOUT + KEEP_ALIVE_TIMEOUT);
}
