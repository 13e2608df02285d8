//! Users: half of the seeds have authentication enabled. Each machine then has a user whose permission
//! to write is revoked and granted again and again. Every change must take effect at once, whatever
//! crashes meanwhile.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::authentication::{Principal, Proof};
use etcd_log::{
    Command, Grant, KeyPath, KeyRange, Right, RoleChange, RoleName, UserChange, UserName,
};
use etcd_machine::operations::{Client, Freshness, Node, ReadError};
use etcd_projections::Refusal;

use super::world::World;

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between changes, in milliseconds.
const PAUSE: (u64, u64) = (200, 3000);

/// The user of all clients.
const CLIENTS: &str = "everybody";

/// Returns a client as the runs use it: authenticated if authentication is enabled.
pub(crate) fn client(world: &World, node: &Node) -> Client {
    node.client(if world.config().has_auth { known_as(CLIENTS) } else { Principal::Anonymous })
}

fn known_as(user: &str) -> Principal {
    Principal::user(name(user), Proof::Certificate)
}

fn name(user: &str) -> UserName {
    user.parse().unwrap()
}

fn user(of: &str, change: UserChange) -> Command {
    Command::User { name: name(of), change }
}

/// The commands that create a user and a role of the same name, which may read and write one
/// directory.
fn role(of: &str, below: &str) -> [Command; 4] {
    let ranges = KeyRange::subtree(&KeyPath::clean(below).unwrap());
    let change = |change| Command::Role { name: of.parse().unwrap(), change };
    [
        user(of, UserChange::Add { password: Some("x".to_owned().into()) }),
        change(RoleChange::Add),
        change(RoleChange::Grant(Grant { right: Right::ReadWrite, ranges })),
        user(of, UserChange::Grant(of.parse().unwrap())),
    ]
}

/// Proposes a command until it is in the log. It may be there twice.
async fn propose_until_accepted(world: &World, owner: &Client, command: Command) {
    while !world.is_quiet() && owner.propose(command.clone(), TIMEOUT).await.is_err() {
        tokio::time::sleep(Duration::from_millis(PAUSE.0)).await;
    }
}

/// Enables authentication, and then revokes and grants a permission until the machine crashes.
pub(crate) async fn run(world: World, machine: Arc<str>, node: Node) {
    if !world.config().has_auth {
        return;
    }
    let (owner, dice) = (node.client(Principal::Owner), world.dice());
    let root = user(UserName::ROOT, UserChange::Add { password: Some("x".to_owned().into()) });
    let own = format!("/of/{machine}");
    // Only root may restore an earlier state.
    let all = user(CLIENTS, UserChange::Grant(UserName::ROOT.parse().unwrap()));
    let clients = role(CLIENTS, "/").into_iter().chain([all]);
    let commands = [root].into_iter().chain(clients).chain(role(&machine, &own));
    for command in commands.chain([Command::Auth { enabled: true }]) {
        propose_until_accepted(&world, &owner, command).await;
    }
    let user_client = node.client(known_as(&machine));
    let (key, own_role) =
        (KeyPath::clean(&own).unwrap().child("x"), machine.parse::<RoleName>().unwrap());
    for may in [false, true].into_iter().cycle() {
        tokio::time::sleep(dice.millis(PAUSE.0, PAUSE.1)).await;
        if world.is_quiet() {
            return;
        }
        let role = own_role.clone();
        let change = if may { UserChange::Grant(role) } else { UserChange::Revoke(role) };
        propose_until_accepted(&world, &owner, user(&machine, change)).await;
        if world.is_quiet() {
            return;
        }
        let observed = [writes(&world, &user_client, &key).await, reads(&user_client, &key).await];
        if observed.into_iter().flatten().any(|permitted| permitted != may) {
            world.violation(format_args!(
                "{machine} has the right: {may}; but observed {observed:?}"
            ));
        }
    }
}

/// Whether a user may write; `None` if there is no response.
async fn writes(world: &World, user_client: &Client, key: &KeyPath) -> Option<bool> {
    let set = Command::Set { key: key.clone(), value: world.unique().into(), ttl: None };
    match user_client.propose(set, TIMEOUT).await {
        Ok(receipt) => Some(!matches!(receipt.commit.result, Err(Refusal::Denied(_)))),
        Err(error) => {
            matches!(error, etcd_machine::operations::WriteError::Denied(_)).then_some(false)
        }
    }
}

/// Whether a user may read; `None` if there is no response.
async fn reads(user_client: &Client, key: &KeyPath) -> Option<bool> {
    match user_client.read(key, Freshness::Linearizable, TIMEOUT).await {
        Ok(_) => Some(true),
        Err(ReadError::Denied(_)) => Some(false),
        Err(ReadError::Unavailable(_)) => None,
    }
}
