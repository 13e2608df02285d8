//! The commands that send requests. None waits for its responses, unless it is followed by `[wait]`.
//!
//! ```text
//! set KEY=VALUE… [ttl=S] [bytes=N] [timeout=MS]     a request for each key; bytes: repeats the value
//!     [id=ID] [by=USER] [only_in=TERM] [restore=true]      restore: as a restore from #4 to #1
//! delete KEY
//! txn KEY=VALUE… [bytes=N]           sets all keys at one revision
//! many N KEY [ttl=S] [bytes=N] [batch=N] [every=MS]     sets KEY/1, KEY/2, …; batch: at a time
//! group KEY=VALUE… [bytes=N]         forwards commands, as another machine does
//! read KEY [timeout=MS] [stale=true] [times=N]
//! grant ID   keep_alive ID           grants a lease of a minute; extends it
//! leave NAME   lead NAME   promote NAME        removes a machine; hands over to it; promotes it
//! announce NAME [learner=true] [at=HOST]       adds it before its start
//! update NAME at=HOST                sets its peer URL
//! cancel KEY                         cancels the last write of a key
//! ```

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::authentication::Principal;
use etcd_cluster::peers::Response;
use etcd_cluster::publishing::recent_commits::Receipt;
use etcd_cluster::reads_and_writes::authored;
use etcd_log::{
    Command, Index, KeyPath, LeaseId, MemberChange, MemberRole, PutLease, RequestId, Restore,
    RestoreChange, Term, Ttl, Txn, TxnStep, UserName,
};
use futures_util::future::try_join_all;
use tokio::task::JoinHandle;

use super::args::{Args, machine};
use super::cluster::{Cluster, until_idle};
use super::{Fallible, TIMEOUT, text_form};
use crate::operations::{Freshness, MemberAction, Node, WriteError};

/// The requests of a script, with the labels of their responses.
#[derive(Default)]
pub(super) struct Requests(Vec<(String, JoinHandle<()>)>);

impl Requests {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns whether all requests but the first `count` have their responses.
    pub(super) fn have_responses_after(&self, count: usize) -> bool {
        self.0[count..].iter().all(|(_, request)| request.is_finished())
    }

    pub(super) fn cancel(&self, key: &str) -> Fallible {
        self.0.iter().rfind(|(label, _)| label == key).ok_or("no such request")?.1.abort();
        Ok(())
    }

    pub(super) fn set(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let ttl = args.option("ttl")?.and_then(Ttl::new);
        let timeout = args.timeout()?;
        let id: Option<RequestId> = args.option("id")?;
        let by: Option<UserName> = args.option("by")?;
        let only_in = args.option("only_in")?.map(Term);
        let is_restore = args.flag("restore")?;
        for (label, value) in args.pairs()? {
            let node = cluster.node(args.on)?;
            let key = KeyPath::clean(label)?;
            let mut command = if is_restore {
                let changes = vec![RestoreChange::Set { key: key.clone(), value, ttl }];
                Command::Restore(Restore { key, at: Index(1), base: Index(4), changes })
            } else {
                Command::Set { key, value, ttl }
            };
            if let Some(id) = id.clone() {
                command = node.once(id, command);
            }
            self.send(cluster, label, write(node, authored(by.clone(), command), timeout, only_in));
        }
        Ok(())
    }

    pub(super) fn delete(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let key = args.word()?;
        let command = Command::Delete { key: KeyPath::clean(key)? };
        self.send(cluster, key, write(cluster.node(args.on)?, command, TIMEOUT, None));
        Ok(())
    }

    pub(super) fn txn(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let mut steps = Vec::new();
        for (key, value) in args.pairs()? {
            let key = KeyPath::clean(key)?;
            steps.push(TxnStep::Put { key, value: Some(value), lease: PutLease::None });
        }
        let command = Command::Txn(Txn::of(steps));
        self.send(cluster, "txn", write(cluster.node(args.on)?, command, TIMEOUT, None));
        Ok(())
    }

    /// Sends many writes, and summarizes the responses once all have arrived.
    pub(super) async fn many(&mut self, cluster: &mut Cluster, args: &mut Args<'_>) -> Fallible {
        let count: usize = args.word()?.parse()?;
        let directory = args.word()?;
        let ttl = args.option("ttl")?.and_then(Ttl::new);
        let value = "x".repeat(args.option("bytes")?.unwrap_or(1));
        let batch = args.option("batch")?.unwrap_or(count);
        let pause = Duration::from_millis(args.option("every")?.unwrap_or(0));
        let mut writes = Vec::new();
        for number in 1..=count {
            let node = cluster.node(args.on)?;
            let key = KeyPath::clean(&format!("{directory}/{number}"))?;
            let command = Command::Set { key, value: Arc::from(&*value), ttl };
            writes.push(tokio::spawn(async move { node.propose(command, TIMEOUT).await }));
            if number.is_multiple_of(batch) || number == count {
                cluster.sleep(pause).await;
                until_idle().await;
            }
        }
        self.send(cluster, directory, async {
            try_join_all(writes).await.map(|all| summary(&all))
        });
        Ok(())
    }

    pub(super) fn group(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let node = cluster.node(args.on)?;
        let mut keys = Vec::new();
        let mut commands = Vec::new();
        for (key, value) in args.pairs()? {
            keys.push(key);
            commands.push(Command::Set { key: KeyPath::clean(key)?, value, ttl: None });
        }
        self.send(cluster, &keys.join(" "), async move {
            match node.inner.proposer.propose_group(commands).await {
                Ok(Response::Applied(at)) => Ok(format!("in {}, after {}", at.entry, at.skip)),
                Ok(other) => Ok(format!("{other:?}")),
                Err(why) => Err(WriteError::from(why)),
            }
        });
        Ok(())
    }

    pub(super) fn read(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let key = args.key()?;
        let timeout = args.timeout()?;
        let is_stale = args.flag("stale")?;
        let freshness = if is_stale { Freshness::Stale } else { Freshness::Linearizable };
        for _ in 0..args.option::<usize>("times")?.unwrap_or(1) {
            let client = cluster.node(args.on)?.client(Principal::Owner);
            let key = key.clone();
            self.send(cluster, &format!("read on n{}", args.on.0), async move {
                let found = client.read(&key, freshness, timeout).await;
                found.map(|published| text_form::key(&published.state, &key))
            });
        }
        Ok(())
    }

    pub(super) fn grant(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let client = cluster.node(args.on)?.client(Principal::Anonymous);
        let id: u64 = args.word()?.parse()?;
        self.send(cluster, &format!("lease {id}"), async move {
            let granted = client.grant_lease(LeaseId(id), Ttl::new(60).unwrap(), TIMEOUT).await;
            granted.map(|revision| format!("granted at revision {}", revision.0))
        });
        Ok(())
    }

    pub(super) fn keep_alive(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let client = cluster.node(args.on)?.client(Principal::Anonymous);
        let id: u64 = args.word()?.parse()?;
        self.send(cluster, &format!("lease {id}"), async move {
            client.keep_lease_alive(LeaseId(id), TIMEOUT).await.map(|kept| match kept {
                Some(kept) => format!("extended at revision {}", kept.revision.0),
                None => "has ended".to_owned(),
            })
        });
        Ok(())
    }

    pub(super) fn leave(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let client = cluster.node(args.on)?.client(Principal::Owner);
        let name = Arc::<str>::from(args.word()?);
        self.send(cluster, &format!("leave {name}"), async move {
            client.leave(&name, TIMEOUT).await.map(|()| "done".to_owned())
        });
        Ok(())
    }

    pub(super) fn manage(
        &mut self,
        cluster: &Cluster,
        verb: &str,
        args: &mut Args<'_>,
    ) -> Fallible {
        let client = cluster.node(args.on)?.client(Principal::Owner);
        let name = args.word()?;
        let member = machine(name)?;
        let host = args.option("at")?.unwrap_or_else(|| name.to_owned());
        let peer_urls = vec![format!("http://{host}:7001").into()];
        let role = if args.flag("learner")? { MemberRole::Learner } else { MemberRole::Voter };
        let action = match verb {
            "announce" => MemberAction::Change(MemberChange::Add { peer_urls, role }),
            "update" => MemberAction::Change(MemberChange::Update { peer_urls }),
            "promote" => MemberAction::Change(MemberChange::Promote),
            _ => MemberAction::Lead,
        };
        self.send(cluster, &format!("{verb} {name}"), async move {
            client.manage_member(member, action, TIMEOUT).await.map(|()| "done".to_owned())
        });
        Ok(())
    }

    /// Runs a request in the background, and records its response.
    fn send<E: Display>(
        &mut self,
        cluster: &Cluster,
        label: &str,
        request: impl Future<Output = Result<String, E>> + Send + 'static,
    ) {
        let record = cluster.transcript().request(label);
        let task = tokio::spawn(async move {
            request.await.unwrap_or_else(|error| error.to_string()).lines().for_each(record);
        });
        self.0.push((label.to_owned(), task));
    }
}

async fn write(
    node: Node,
    command: Command,
    timeout: Duration,
    only_in: Option<Term>,
) -> Result<String, WriteError> {
    Ok(outcome(&match only_in {
        Some(term) => node.inner.proposer.propose_in(term, command, timeout).await?,
        None => node.propose(command, timeout).await?,
    }))
}

fn outcome(Receipt { commit, .. }: &Receipt) -> String {
    match &commit.result {
        Ok(_) => format!("done at {}", commit.position.index),
        Err(why) => format!("refused at {}: {why}", commit.position.index),
    }
}

/// Formats the responses to many writes, with one line for consecutive indexes or equal errors.
fn summary(responses: &[Result<Receipt, WriteError>]) -> String {
    let index = |receipt: &Receipt| receipt.commit.position.index;
    let runs = responses.chunk_by(|one, other| match (one, other) {
        (Ok(one), Ok(other)) => index(one).0 + 1 == index(other).0,
        _ => one.as_ref().err() == other.as_ref().err(),
    });
    let lines = runs.map(|run| {
        let first = run[0].as_ref().map_or_else(WriteError::to_string, outcome);
        match run {
            [_, .., Ok(last)] => format!("{} of them {first} to {}", run.len(), index(last)),
            _ => format!("{} of them {first}", run.len()),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}
