//! Retention by prefix in a store that is large enough to postpone the cleaning of its files.

use std::time::Duration;
use std::{env, thread};

use etcd_log::{Command, LogStorage as _, PutLease, Txn, TxnStep, Value};

use super::Year;
use super::host::DISTANCE;
use super::model::key;
use crate::seeds::{ALONE, run_in_child};
use crate::timeout;

/// A seed with a large volume.
const SEED: u64 = 3;

/// The interval at which Kubernetes compacts.
const ROUND: Duration = Duration::from_mins(5);

impl Year {
    fn round(&mut self) {
        self.write(DISTANCE / 2);
        self.compact();
        self.skip(ROUND);
        self.wait_for_retention(&self.any_machine());
    }
}

#[test]
fn large_store_cleans_its_files_once_for_several_rounds() {
    if env::var_os(ALONE).is_none() {
        run_in_child(thread::current().name().unwrap(), SEED).unwrap_or_else(|log| panic!("{log}"));
        return;
    }
    timeout::begin();
    let mut year = Year::draw(SEED);
    year.begin();
    for at in 0..17 {
        let value = Value::from_bytes(&vec![b'x'; 1 << 20]);
        let put = TxnStep::put(key(&format!("/large/{at}")), Some(value), PutLease::default());
        year.propose(&Command::Txn(Txn::of(vec![put])));
    }
    let away = year.any_machine();
    year.check_machine(&away);
    let erased = year.cluster.serving(&away).node.erased();
    let had = year.cluster.wal(&away).state().last;
    year.cluster.crash(&away);
    year.round();
    year.round();
    for name in year.cluster.names() {
        assert_eq!(year.cluster.serving(&name).node.erased(), erased);
        assert!(year.cluster.wal(&name).state().purged <= had, "{away} would need a checkpoint");
    }
    year.cluster.start(&away);
    year.check_machine(&away);
    year.skip(4 * ROUND);
    for name in year.cluster.names() {
        year.check_files(&name);
    }
}
