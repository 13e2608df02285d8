//! Properties of permission checks, compared with a simple model that checks each key separately.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{
    AuthenticatedCommand, Batch, Command, Grant, KeyPath, KeyRange, LogTime, Right, RoleChange,
    SecretHash, TokenChange, TokenId, TokenOf, UserChange, UserName,
};
use etcd_projections::{CheckpointItem, Permission, Refusal, State};
use proptest::prelude::*;
use proptest::sample::select;

use crate::timeout;

const USERS: [&str; 3] = ["alice", "bob", "root"];
const ROLES: [&str; 3] = ["dev", "ops", "root"];

/// Keys with various positions relative to each other in byte order.
const KEYS: [&str; 9] = ["/", "/a", "/a-b", "/a/b", "/a/b-", "/a/b/c", "/a/c", "/a0", "/b"];

fn key() -> impl Strategy<Value = KeyPath> {
    select(&KEYS[..]).prop_map(|path| KeyPath::clean(path).unwrap())
}

/// The ranges of a subtree, or any single range.
fn ranges() -> impl Strategy<Value = Vec<KeyRange>> {
    let bounds = (select(&KEYS[..]), proptest::option::of(select(&KEYS[..])));
    let any = bounds.prop_filter_map("it begins before it ends", |(start, end)| {
        let range = KeyRange::new(start.as_bytes(), end.map(str::as_bytes));
        range.ok().map(|range| vec![range])
    });
    prop_oneof![key().prop_map(|key| KeyRange::subtree(&key)), any]
}

fn right() -> impl Strategy<Value = Right> {
    select(vec![Right::Read, Right::Write, Right::ReadWrite])
}

/// The number of tokens per user is limited, because users create their own, and deleting a user
/// deletes them all at once.
#[test]
fn number_of_tokens_per_user_is_limited() {
    timeout::begin();
    let (mut state, alice) = (State::new(10), USERS[0].parse::<UserName>().unwrap());
    let mut apply =
        |command| state.commit(&Batch::new(LogTime(1), vec![command])).remove(0).result.map(drop);
    apply(Command::User { name: alice.clone(), change: UserChange::Add { password: None } })
        .unwrap();
    let mut add = |id| {
        let (of, secret) = (TokenOf::User(alice.clone()), SecretHash::locked());
        apply(Command::Token {
            id: TokenId(id),
            change: TokenChange::Add { of, secret, ttl: None },
        })
    };
    assert!((0..100).all(|id| add(id).is_ok()));
    assert_eq!(add(100), Err(Refusal::TooManyTokens(alice.clone())));
}

/// A change of users or roles, sent by `root`.
fn change() -> impl Strategy<Value = Command> {
    let user = |change: fn(&str) -> UserChange| {
        (select(&USERS[..]), select(&ROLES[..])).prop_map(move |(user, role)| Command::User {
            name: user.parse().unwrap(),
            change: change(role),
        })
    };
    let role = select(&ROLES[..]).prop_map(|role| role.parse().unwrap());
    let granted = (role.clone(), right(), ranges()).prop_map(|(name, right, ranges)| {
        Command::Role { name, change: RoleChange::Grant(Grant { right, ranges }) }
    });
    let revoked = (role.clone(), ranges())
        .prop_map(|(name, ranges)| Command::Role { name, change: RoleChange::Revoke(ranges) });
    prop_oneof![
        1 => user(|_| UserChange::Add { password: None }),
        1 => user(|_| UserChange::Remove),
        3 => user(|role| UserChange::Grant(role.parse().unwrap())),
        1 => user(|role| UserChange::Revoke(role.parse().unwrap())),
        1 => role.clone().prop_map(|name| Command::Role { name, change: RoleChange::Add }),
        1 => role.prop_map(|name| Command::Role { name, change: RoleChange::Remove }),
        4 => granted,
        1 => revoked,
    ]
}

/// A user and a key to write.
fn write() -> impl Strategy<Value = (UserName, KeyPath)> {
    (select(&USERS[..]).prop_map(|user| user.parse().unwrap()), key())
}

/// The roles of each user, and the grants of each role.
#[derive(Debug, Default)]
struct Model {
    users: BTreeMap<String, BTreeSet<String>>,
    roles: BTreeMap<String, BTreeMap<KeyRange, Right>>,
}

impl Model {
    fn new() -> Self {
        let users = USERS.map(|user| (user.to_owned(), BTreeSet::new())).into();
        let roles = ["dev", "ops"].map(|role| (role.to_owned(), BTreeMap::new())).into();
        Self { users, roles }
    }

    /// Applies a successful change.
    fn note(&mut self, command: &Command) {
        match command {
            Command::User { name, change } => {
                let name = name.to_string();
                match change {
                    UserChange::Add { .. } => drop(self.users.insert(name, BTreeSet::new())),
                    UserChange::Remove => drop(self.users.remove(&name)),
                    UserChange::Grant(role) => {
                        self.users.get_mut(&name).unwrap().insert(role.to_string());
                    }
                    UserChange::Revoke(role) => {
                        self.users.get_mut(&name).unwrap().remove(role.as_str());
                    }
                    UserChange::Password(_) => {}
                    _ => unreachable!("{change:?}"),
                }
            }
            Command::Role { name, change } => {
                let name = name.to_string();
                match change {
                    RoleChange::Add => drop(self.roles.insert(name, BTreeMap::new())),
                    RoleChange::Remove => {
                        self.roles.remove(&name);
                        for roles in self.users.values_mut() {
                            roles.remove(&name);
                        }
                    }
                    RoleChange::Grant(Grant { right, ranges }) => {
                        let granted = ranges.iter().map(|range| (range.clone(), *right));
                        self.roles.get_mut(&name).unwrap().extend(granted);
                    }
                    RoleChange::Revoke(ranges) => {
                        let role = self.roles.get_mut(&name).unwrap();
                        role.retain(|range, _| !ranges.contains(range));
                    }
                    _ => unreachable!("{change:?}"),
                }
            }
            _ => unreachable!("{command:?}"),
        }
    }

    fn is_root(&self, user: &str) -> bool {
        user == "root" || self.users.get(user).is_some_and(|roles| roles.contains("root"))
    }

    /// Whether a user has a permission on a single path.
    fn may(&self, user: &str, required: Right, text: &[u8]) -> bool {
        let roles = self.users.get(user).into_iter().flatten();
        let mut grants = roles.filter_map(|role| self.roles.get(role)).flatten();
        self.is_root(user)
            || grants.any(|(range, right)| {
                (*right == required || *right == Right::ReadWrite)
                    && range.start() <= text
                    && range.end().is_none_or(|end| text < end)
            })
    }
}

/// Paths at a key and below it, and at the bounds of all ranges in the tests.
fn texts_below(key: &KeyPath) -> Vec<Vec<u8>> {
    let bounds = KEYS.iter().flat_map(|path| {
        [
            path.to_string(),
            format!("{path}\0"),
            format!("{path}/"),
            format!("{path}/~"),
            format!("{path}0"),
        ]
    });
    let is_in = |text: &Vec<u8>| {
        KeyRange::subtree(key).iter().any(|range| {
            range.start() <= &text[..] && range.end().is_none_or(|end| &text[..] < end)
        })
    };
    bounds.map(|text| text.replace("//", "/").into_bytes()).filter(is_in).collect()
}

fn signed(user: &UserName, command: Command) -> Command {
    Command::By(AuthenticatedCommand { user: user.clone(), command: Box::new(command) })
}

/// A state in which authentication is enabled.
fn state() -> State {
    let mut state = State::new(10);
    let user = |name: &str| Command::User {
        name: name.parse().unwrap(),
        change: UserChange::Add { password: Some("x".to_owned().into()) },
    };
    let role = |name: &str| Command::Role { name: name.parse().unwrap(), change: RoleChange::Add };
    let mut commands: Vec<_> = USERS.map(user).into();
    commands.extend(["dev", "ops"].map(role));
    commands.push(Command::Auth { enabled: true });
    state.commit(&Batch::new(LogTime(1), commands));
    state
}

proptest! {
    /// After any sequence of grants and revocations, a user can write exactly the keys that are
    /// granted, and can read a subtree exactly if all paths in it are granted.
    #[test]
    fn permissions_match_the_model(
        steps in proptest::collection::vec((change(), write(), key()), 1..40),
    ) {
        timeout::begin();
        let (mut state, mut model, root) = (state(), Model::new(), UserName::root());
        for (change, (user, written), read) in steps {
            let batch = Batch::new(LogTime(1), vec![signed(&root, change.clone())]);
            if state.commit(&batch)[0].result.is_ok() {
                model.note(&change);
            }
            // The deletion may be rejected for another reason, but permissions are checked first.
            let delete = Command::Delete { key: written.clone() };
            let commits = state.commit(&Batch::new(LogTime(1), vec![signed(&user, delete)]));
            let is_denied = matches!(commits[0].result, Err(Refusal::Denied(_)));
            let may = model.may(user.as_str(), Right::Write, written.as_str().as_bytes());
            prop_assert_eq!(!is_denied, may, "{} writes {}", user, written);
            let below = state.access().permit(Some(&user), &Permission::ReadBelow(read.clone())).is_ok();
            let texts = texts_below(&read);
            let each = texts.iter().all(|text| model.may(user.as_str(), Right::Read, text));
            prop_assert_eq!(below, each, "{} reads below {}", user, read);
            let everything = state.access().permit(Some(&user), &Permission::Everything).is_ok();
            prop_assert_eq!(everything, model.is_root(user.as_str()));
        }
        let items: Vec<CheckpointItem> = state.checkpoint_items().collect();
        let again = State::from_checkpoint(&state.snapshot_header(), items, 10).unwrap();
        prop_assert!(state.access().users().eq(again.access().users()));
        prop_assert!(ROLES.iter().all(|role| state.access().role(role) == again.access().role(role)));
    }
}
