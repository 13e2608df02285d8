//! An etcd that also serves v2.

use super::{Member, free_url};
use crate::support::eventually;
use crate::support::require::{ETCD_3_4, require};

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn keys_of_v2_are_an_obstacle() {
    let folder = require(&ETCD_3_4);
    let peer = free_url();
    let flags = format!("--enable-v2 --initial-cluster a={peer}");
    let member = Member::launch(folder, ("a", &peer), free_url(), &flags);
    eventually("etcd serves", || member.serves());
    member.check_process("").has(0, &[]);
    ureq::put(format!("{}/v2/keys/network", member.url)).send_form([("value", "1")]).unwrap();
    member.check_process("").has(9, &["obstacle: …keys of etcd v2"]);
}
