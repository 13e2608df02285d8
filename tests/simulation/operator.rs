//! The operator: asks for handovers, and adds, updates and promotes members, through any machine.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::MemberChange;
use etcd_machine::operations::{Client, MemberAction};

use super::world::World;

/// The interval at which a machine looks for a request.
const INTERVAL: Duration = Duration::from_millis(50);

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Carries out the requests of the simulation until the machine crashes. They may fail.
pub(crate) async fn run(world: World, name: Arc<str>, client: Client) {
    while !world.is_quiet() {
        tokio::time::sleep(INTERVAL).await;
        if let Some((node, action)) = world.take_action() {
            let done = client.manage_member(node, action.clone(), TIMEOUT).await;
            world.note(format_args!("{name} is asked for {action:?} of {node}: {done:?}"));
            let kind = match action {
                MemberAction::Lead => "handovers",
                MemberAction::Change(MemberChange::Add { .. }) => "additions",
                MemberAction::Change(MemberChange::Promote) => "promotions",
                MemberAction::Change(_) => "updates",
            };
            world.count(kind, done.is_ok().into());
        }
    }
}
