//! The commands of the scripts that stream commits.
//!
//! ```text
//! commits NAME                       streams all commits from the first one
//! read NAME [count=N]                shows the indexes of the next commits, a line for each read
//! ```

use std::time::Duration;

use etcd_projections::Bookmark;

use super::{Output, Runner, TIMEOUT_MILLIS, lines};
use crate::security::Principal;

impl Runner {
    pub(super) fn stream_commits(&mut self, name: &str) -> Output {
        let client = self.node("n1").client(Principal::Anonymous);
        let stream = client.commits(Bookmark::default(), Duration::from_millis(TIMEOUT_MILLIS));
        self.streams.insert(name.to_owned(), self.world.run(stream)??);
        Ok(String::new())
    }

    pub(super) fn read_commits(&mut self, name: &str, count: usize) -> Output {
        let stream = self.streams.get_mut(name).ok_or("no such stream")?;
        let mut shown = Vec::new();
        for _ in 0..count {
            let Some(commits) = self.world.at_once(stream.next()) else {
                shown.push(format!("{name}: waits"));
                break;
            };
            let indexes: Vec<_> = commits?.iter().map(|it| it.position.index.to_string()).collect();
            shown.push(format!("{name}: {}", indexes.join(" ")));
        }
        Ok(lines(shown.into_iter()))
    }
}
