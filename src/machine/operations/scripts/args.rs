//! The arguments of a command in a script. Each is taken once; one that is left over is an error.

use std::error::Error;
use std::iter::from_fn;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{KeyPath, NodeId};
use goldenscript::{ArgumentConsumer, Command};

use super::{Fallible, TIMEOUT};

pub(super) struct Args<'c> {
    /// The machine that the command goes to.
    pub(super) on: NodeId,
    rest: ArgumentConsumer<'c>,
}

impl<'c> Args<'c> {
    pub(super) fn of(command: &'c Command) -> Fallible<Self> {
        let mut rest = command.consume_args();
        Ok(Self { on: machine(rest.take_key("on").unwrap_or("n1"))?, rest })
    }

    /// Takes the next positional argument.
    pub(super) fn word(&mut self) -> Fallible<&'c str> {
        Ok(self.rest.next_pos().ok_or("an argument is missing")?)
    }

    /// Takes the remaining positional arguments.
    pub(super) fn words(&mut self) -> Vec<&'c str> {
        from_fn(|| self.rest.next_pos()).collect()
    }

    pub(super) fn key(&mut self) -> Fallible<KeyPath> {
        Ok(KeyPath::clean(self.word()?)?)
    }

    pub(super) fn millis(&mut self) -> Fallible<Duration> {
        Ok(Duration::from_millis(self.word()?.parse()?))
    }

    pub(super) fn machine(&mut self) -> Fallible<NodeId> {
        machine(self.word()?)
    }

    /// Takes the remaining positional arguments, which name at least one machine.
    pub(super) fn machines(&mut self) -> Fallible<Vec<NodeId>> {
        [self.word()?].into_iter().chain(self.words()).map(machine).collect()
    }

    /// Takes `NAME=VALUE`.
    pub(super) fn option<T>(&mut self, name: &str) -> Fallible<Option<T>>
    where
        T: FromStr<Err: Into<Box<dyn Error>>>,
    {
        self.rest.take_key(name).map(str::parse::<T>).transpose().map_err(Into::into)
    }

    /// Takes `NAME=true`.
    pub(super) fn flag(&mut self, name: &str) -> Fallible<bool> {
        Ok(self.option(name)?.unwrap_or(false))
    }

    /// Takes `timeout=MS`.
    pub(super) fn timeout(&mut self) -> Fallible<Duration> {
        Ok(self.option("timeout")?.map_or(TIMEOUT, Duration::from_millis))
    }

    /// Takes every remaining `KEY=VALUE`, so options must be taken first. `bytes=N` repeats the values.
    pub(super) fn pairs(&mut self) -> Fallible<Vec<(&'c str, Arc<str>)>> {
        let times = self.option("bytes")?.unwrap_or(1);
        let pairs = from_fn(|| self.rest.next_key());
        Ok(pairs.map(|(key, value)| (key, value.repeat(times).into())).collect())
    }

    pub(super) fn finish(self) -> Fallible {
        self.rest.reject_next()
    }
}

/// Parses the name of a machine: `n3` is machine 3.
pub(super) fn machine(name: &str) -> Fallible<NodeId> {
    let number = name.strip_prefix('n').and_then(|number| number.parse().ok());
    Ok(NodeId(number.ok_or_else(|| format!("{name} is not the name of a machine"))?))
}
