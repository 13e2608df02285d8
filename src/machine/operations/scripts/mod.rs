//! Runs the golden scripts of clusters: real machines in one thread, on a simulated network, disk and clock.
//!
//! ```text
//! start machines=3                   `cluster`: machines, faults and time
//! set a=1 on=n2 [wait]               `requests`: what clients send
//! watch w from=1                     `watches`
//! log                                `inspect`: what a machine holds
//! ```
//!
//! Each of these files lists its commands. A command goes to n1, or to the machine that `on` names. Time
//! passes only when the script says so: with `[wait]`, until the requests of that command have their responses.
//! If messages take no time, the machines also run after each command until they are idle.
//!
//! A response is shown below the command during which it arrived. Random times come from a seed, so a script
//! always gives the same output.
//!
//! Each script is a test, and its first lines state what its output shows.
//!
//! ```text
//! cargo test --lib scripts::election::dead_leader_is_replaced
//! UPDATE_GOLDENFILES=1 cargo test --lib operations::scripts
//! ```
//!
//! The second command records all outputs again. Compare the changes with the claims.

mod args;
mod checkpoints;
mod cluster;
mod disk;
mod hints;
mod host;
mod inspect;
mod network;
mod old_log;
mod probes;
mod requests;
mod text_form;
mod transcript;
mod watches;

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use etcd_base::util::{scripts_are_tests, timeout};
use goldenscript::{Command, Context};
use test_each_file::test_each_path;
use tokio::runtime::{Builder, RngSeed, Runtime};

use args::Args;
use cluster::{Cluster, until_idle};
use requests::Requests;
use watches::Watches;

/// The default timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(5);

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

test_each_path! { in "tests/scripts/election" as election => run }
test_each_path! { in "tests/scripts/exclusion" as exclusion => run }
test_each_path! { in "tests/scripts/handover" as handover => run }
test_each_path! { in "tests/scripts/members" as members => run }
test_each_path! { in "tests/scripts/overlap" as overlap => run }
test_each_path! { in "tests/scripts/proposer" as proposer => run }
test_each_path! { in "tests/scripts/read_barrier" as read_barrier => run }
test_each_path! { in "tests/scripts/watch" as watch => run }

fn run(script: &Path) {
    timeout::begin();
    let mut builder = Builder::new_current_thread();
    // Otherwise `select!` chooses among ready branches by chance.
    builder.rng_seed(RngSeed::from_bytes(b"scripts"));
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    let _entered = runtime.enter();
    let mut runner = Runner {
        runtime: &runtime,
        cluster: Cluster::default(),
        requests: Requests::default(),
        watches: Watches::default(),
    };
    let recorded = goldenscript::run(&mut runner, script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    for of in [
        "election",
        "exclusion",
        "handover",
        "members",
        "overlap",
        "proposer",
        "read_barrier",
        "watch",
    ] {
        let folder = format!("tests/scripts/{of}");
        scripts_are_tests::check(root, &folder, &format!("operations::scripts::{of}"));
    }
}

struct Runner<'r> {
    runtime: &'r Runtime,
    cluster: Cluster,
    requests: Requests,
    watches: Watches,
}

impl goldenscript::Runner for Runner<'_> {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Fallible<String> {
        self.runtime.block_on(async {
            let earlier = self.requests.count();
            let mut args = Args::of(command)?;
            let shown = self.execute(&command.name, &mut args).await?;
            args.finish()?;
            for tag in &context.tags {
                assert_eq!(tag, "wait", "unknown tag");
                self.cluster.until(|_| self.requests.have_responses_after(earlier)).await?;
            }
            // With a latency, the next command can come between a decision and its messages.
            if self.cluster.network.links().latency.is_zero() {
                until_idle().await;
            }
            let lines = shown.into_iter().chain(self.cluster.transcript().take());
            Ok(lines.map(|line| line + "\n").collect())
        })
    }
}

impl Runner<'_> {
    /// Executes a command, and returns the lines that it shows itself.
    async fn execute(&mut self, name: &str, args: &mut Args<'_>) -> Fallible<Vec<String>> {
        let Self { cluster, requests, watches, .. } = self;
        match name {
            "state" => return Ok(inspect::state(cluster)),
            "members" => return inspect::members(&cluster.node(args.on)?).await,
            "get" => return inspect::get(&cluster.node(args.on)?, args),
            "read_vote" => return Ok(inspect::read_vote(&cluster.node(args.on)?)),
            "excluded" => return Ok(inspect::excluded(cluster)),
            "acknowledged" => return Ok(inspect::acknowledged(cluster, &cluster.node(args.on)?)),
            "ring" => return Ok(inspect::ring(&cluster.node(args.on)?)),
            "expired" => return Ok(inspect::expired(&cluster.node(args.on)?)),
            "log" => return Ok(inspect::log(cluster.host(args.on))),
            "checkpoint" => return inspect::checkpoint(cluster, args.on),

            "set" => requests.set(cluster, args)?,
            "delete" => requests.delete(cluster, args)?,
            "txn" => requests.txn(cluster, args)?,
            "many" => requests.many(cluster, args).await?,
            "group" => requests.group(cluster, args)?,
            "read" => requests.read(cluster, args)?,
            "grant" => requests.grant(cluster, args)?,
            "keep_alive" => requests.keep_alive(cluster, args)?,
            "leave" => requests.leave(cluster, args)?,
            "lead" | "promote" | "announce" | "update" => requests.manage(cluster, name, args)?,
            "cancel" => requests.cancel(args.word()?)?,

            "watch" => watches.watch(cluster, args).await?,
            "range" => watches.range(cluster, args).await?,
            "commits" => watches.commits(cluster, args).await?,
            "follow" => watches.follow(cluster, args.word()?)?,
            "next" => return watches.next(args).await,
            "rest" => return watches.rest(args.word()?).await,
            "seen" => return watches.seen(args.word()?),
            "unread" => return watches.unread(cluster, args).await,

            "cluster" => {
                cluster.bootstrap(args).await?;
                return Ok(inspect::state(cluster));
            }
            _ => cluster.execute(name, args).await?,
        }
        Ok(Vec::new())
    }
}
