//! The commands for watches and streams of commits.
//!
//! ```text
//! watch NAME [KEY] [from=INDEX] [after=NUMBER] [children=true] [only=ACTION]
//! range NAME KEY [revision=N]        watches the keys below a key, as etcd v3 does
//! commits NAME                       streams all commits from the first one
//! next NAME [count=N]                reads any of these three, with a line for each read
//! rest NAME                          reads until it has to wait; summarizes the events of a `watch`
//! follow NAME                        shows all events of a `watch` from now on
//! seen NAME                          shows its position
//! unread N KEY revision=N            makes so many ranges, whose clients take only their first changes
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_cluster::authentication::Principal;
use etcd_cluster::publishing::filter::{Actions, Filter};
use etcd_log::{EventNumber, Index, KeyPath, KeyRange, Revision};
use etcd_projections::{Bookmark, TreeEvent};

use super::args::Args;
use super::cluster::{Cluster, until_idle};
use super::{Fallible, TIMEOUT, text_form};
use crate::operations::Node;
use crate::past::{CommitStream, Commits, RangeWatch, Seen, Start, Watch};

/// The open watches and streams of a script, by their names.
#[derive(Default)]
pub(super) struct Watches(BTreeMap<String, Reader>);

enum Reader {
    Events(Box<Watch>),
    Range(Box<RangeWatch>),
    Commits(Box<CommitStream>),
}

/// The result of one read.
enum Received {
    /// An event, and whether the log or the ring had it.
    Event(Arc<TreeEvent>, &'static str),
    Other(String),
}

impl Watches {
    pub(super) async fn watch(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let name = args.word()?;
        let prefix = args.word().map_or(Ok(KeyPath::root()), KeyPath::clean)?;
        let actions = match args.option::<String>("only")? {
            Some(only) => Actions::NONE.with(&only).ok_or("no such action")?,
            None => Actions::ALL,
        };
        let filter = Filter { prefix, children: args.flag("children")?, actions };
        let start = match (args.option("from")?, args.option("after")?) {
            (Some(index), _) => Start::Index(Index(index)),
            (None, Some(number)) => Start::After(EventNumber(number)),
            (None, None) => Start::Now,
        };
        let client = cluster.node(args.on)?.client(Principal::Owner);
        let watch = client.watch(filter, start, TIMEOUT).await?;
        self.0.insert(name.to_owned(), Reader::Events(Box::new(watch)));
        Ok(())
    }

    pub(super) async fn range(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let name = args.word()?;
        let watch = range(&cluster.node(args.on)?, args.key()?, args.option("revision")?).await?;
        self.0.insert(name.to_owned(), Reader::Range(watch));
        Ok(())
    }

    pub(super) async fn commits(&mut self, cluster: &Cluster, args: &mut Args<'_>) -> Fallible {
        let client = cluster.node(args.on)?.client(Principal::Anonymous);
        let stream = client.commits(Bookmark::default(), TIMEOUT).await??;
        self.0.insert(args.word()?.to_owned(), Reader::Commits(Box::new(stream)));
        Ok(())
    }

    pub(super) async fn next(&mut self, args: &mut Args<'_>) -> Fallible<Vec<String>> {
        let received = self.take(args.word()?, args.option("count")?.unwrap_or(1)).await?;
        Ok(received.iter().map(Received::line).collect())
    }

    /// Shows one line for consecutive events from the same source.
    pub(super) async fn rest(&mut self, name: &str) -> Fallible<Vec<String>> {
        use Received::Event;
        let received = self.take(name, usize::MAX).await?;
        let runs = received.chunk_by(|one, other| match (one, other) {
            (Event(one, from), Event(other, to)) => one.number.next() == other.number && from == to,
            _ => false,
        });
        let lines = runs.map(|run| match run {
            [Event(first, from), .., Event(last, _)] => {
                format!("{} to {} ({from})", first.number, last.number)
            }
            _ => run[0].line(),
        });
        Ok(lines.collect())
    }

    pub(super) fn follow(&mut self, cluster: &Cluster, name: &str) -> Fallible {
        let Some(Reader::Events(mut watch)) = self.0.remove(name) else {
            return Err("no such watch".into());
        };
        let record = cluster.transcript().request(name);
        tokio::spawn(async move {
            loop {
                match watch.next().await {
                    Ok(event) => record(&text_form::event(&event)),
                    Err(error) => return record(&error.to_string()),
                }
            }
        });
        Ok(())
    }

    pub(super) fn seen(&mut self, name: &str) -> Fallible<Vec<String>> {
        let Some(Reader::Events(watch)) = self.0.get_mut(name) else {
            return Err("no such watch".into());
        };
        Ok(vec![match watch.seen() {
            Seen::Upto(position) => format!("up to {}", position.event),
            Seen::NothingBefore(index) => format!("nothing before {index}"),
        }])
    }

    pub(super) async fn unread(
        &mut self,
        cluster: &Cluster,
        args: &mut Args<'_>,
    ) -> Fallible<Vec<String>> {
        let count: usize = args.word()?.parse()?;
        let key = args.key()?;
        let revision = args.option("revision")?;
        let mut held = Vec::new();
        for number in 0..count {
            let mut watch = range(&cluster.node(args.on)?, key.clone(), revision).await?;
            held.push(watch.next().await?.len());
            self.0.insert(format!("{key} {number}"), Reader::Range(watch));
        }
        let line = |same: &[usize]| format!("{} watches hold {}", same.len(), same[0]);
        Ok(held.chunk_by(PartialEq::eq).map(line).collect())
    }

    /// Reads `count` times, or until the reader ends or has to wait.
    async fn take(&mut self, name: &str, count: usize) -> Fallible<Vec<Received>> {
        let reader = self.0.get_mut(name).ok_or("no such watch")?;
        let mut all = Vec::new();
        while all.len() < count {
            let read = tokio::select! {
                biased;
                read = reader.next() => read,
                () = until_idle() => Err("waits".into()),
            };
            match read {
                Ok(received) => all.push(received),
                Err(end) => {
                    all.push(Received::Other(end.to_string()));
                    break;
                }
            }
        }
        Ok(all)
    }
}

impl Reader {
    async fn next(&mut self) -> Fallible<Received> {
        let together: Vec<_> = match self {
            Self::Events(watch) => {
                let from = if watch.is_behind() { "log" } else { "ring" };
                return Ok(Received::Event(watch.next().await?, from));
            }
            Self::Range(watch) => {
                let changes = watch.next().await?;
                changes.iter().map(|it| format!("{}@{}", it.key(), it.revision().0)).collect()
            }
            Self::Commits(stream) => {
                let Commits::Whole(commits) = stream.next().await? else {
                    unreachable!("the stream has no writer")
                };
                commits.iter().map(|it| it.position.index.to_string()).collect()
            }
        };
        Ok(Received::Other(together.join(" ")))
    }
}

impl Received {
    fn line(&self) -> String {
        match self {
            Self::Event(event, from) => format!("{} ({from})", text_form::event(event)),
            Self::Other(line) => line.clone(),
        }
    }
}

async fn range(node: &Node, key: KeyPath, first: Option<u64>) -> Fallible<Box<RangeWatch>> {
    let client = node.client(Principal::Anonymous);
    let watch = client.watch_range(KeyRange::below(&key), key, first.map(Revision), TIMEOUT);
    Ok(Box::new(watch.await?.0))
}
