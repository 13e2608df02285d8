//! The arguments of `etcd user`, `role`, `token` and `auth`.

use std::error::Error;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use etcd_base::util::printable::Printable;
use etcd_log::{Right, RoleName, TokenId, UserName};
use hyper::Method;

use super::{Change, role_path, user_path};
use crate::accounts;
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::ExactArg;
use crate::flags::trust_args::{ask, first_line};
use crate::flags::values::parse_life;
use crate::shared::output::wait;
use crate::shared::{KeyName, TrustError};

/// The default target of these commands.
const DEFAULT_TARGET: &str = "\
Unless -u, -d or ETCD_CLI_* name a store, the command goes to the machine in
./default.etcd as root, or else to 127.0.0.1:4001.";

/// An example that sets up authentication from the beginning.
const FIRST_STEPS: &str = "\
Create a user who can write below /app:
  etcd user add root
  etcd role add dev
  etcd role grant dev readwrite /app
  etcd user add alice
  etcd user grant alice dev
  etcd auth enable
  curl -u alice 127.0.0.1:4001/v1/keys/app/a -d value=1

Unless -u, -d or ETCD_CLI_* name a store, the command goes to the machine in
./default.etcd as root, or else to 127.0.0.1:4001.";

#[derive(Debug, Subcommand)]
#[command(after_help = FIRST_STEPS)]
pub(crate) enum UserCommand {
    /// List all users and their roles
    #[command(after_help = DEFAULT_TARGET)]
    List {
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Add a user, with a password from the terminal or standard input
    #[command(after_help = "\
The user root has all permissions. Requests without authentication have the
permissions of the user guest. A user without a password authenticates with a
token, or with a certificate in the name of the user.")]
    Add {
        /// Name of the new user
        #[arg(value_name = "USER")]
        name: UserName,
        #[command(flatten)]
        password: PasswordArgs,
        /// Set no password; use a token or a certificate
        /// instead
        #[arg(verbatim_doc_comment)]
        #[arg(long, conflicts_with = "new_password_file")]
        no_password: bool,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Change the password of a user
    #[command(after_help = DEFAULT_TARGET)]
    Password {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: UserName,
        #[command(flatten)]
        password: PasswordArgs,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Grant a role to a user
    #[command(after_help = "The role root gives a user all permissions.")]
    Grant {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: UserName,
        /// Name of the role
        #[arg(value_name = "ROLE")]
        role: RoleName,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Revoke a role from a user
    #[command(after_help = DEFAULT_TARGET)]
    Revoke {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: UserName,
        /// Name of the role
        #[arg(value_name = "ROLE")]
        role: RoleName,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Remove a user and their tokens
    #[command(after_help = DEFAULT_TARGET)]
    Remove {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: UserName,
        #[command(flatten)]
        cluster: ClusterArg,
    },
}

/// The source of a new password.
#[derive(Debug, Args)]
pub(crate) struct PasswordArgs {
    /// Read the new password from this file
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
#[command(after_help = DEFAULT_TARGET)]
pub(crate) enum RoleCommand {
    /// List all roles and their permissions
    List {
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Add a role, at first without permissions
    Add {
        /// Name of the new role
        #[arg(value_name = "ROLE")]
        name: RoleName,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Grant a role access to a key and all keys below it
    #[command(after_help = "\
Grant access below /app, below service (without a slash), and to all keys:
  etcd role grant dev read /app
  etcd role grant dev read --exact service
  etcd role grant admin readwrite --all")]
    Grant {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: RoleName,
        /// Access to grant: read (includes watch), write
        /// or readwrite
        #[arg(verbatim_doc_comment)]
        #[arg(value_name = "RIGHT")]
        right: Right,
        #[command(flatten)]
        keys: GrantedKeys,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Revoke a role's access to a key and all keys below it
    Revoke {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: RoleName,
        #[command(flatten)]
        keys: GrantedKeys,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Remove a role, and revoke it from all users
    Remove {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: RoleName,
        #[command(flatten)]
        cluster: ClusterArg,
    },
}

/// The keys of a grant.
#[derive(Debug, Args)]
pub(crate) struct GrantedKeys {
    /// Key of the grant
    #[arg(value_name = "KEY", required_unless_present = "all")]
    key: Option<String>,
    /// Select all keys, also those outside /
    #[arg(long, conflicts_with = "key")]
    all: bool,
    #[command(flatten)]
    exact: ExactArg,
}

#[derive(Debug, Subcommand)]
#[command(after_help = DEFAULT_TARGET)]
pub(crate) enum TokenCommand {
    /// List all tokens, with their users and expiry times
    List {
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Create a token for a user and print it; it cannot be shown again
    #[command(after_help = "\
Use a token with curl:
  etcd token add alice --ttl 30d > token
  curl -H \"Authorization: Bearer $(cat token)\" 127.0.0.1:4001/v1/keys/app/a")]
    Add {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: UserName,
        /// Expire after this time: 90s, 15m, 8h, 30d
        /// [default: never]
        #[arg(verbatim_doc_comment)]
        #[arg(long, value_name = "TIME", value_parser = parse_life)]
        ttl: Option<u64>,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Remove a token, which is then no longer accepted
    Remove {
        /// Id of the token: its part before the dot
        #[arg(value_name = "TOKEN")]
        id: TokenId,
        #[command(flatten)]
        cluster: ClusterArg,
    },
}

#[derive(Debug, Subcommand)]
#[command(after_help = DEFAULT_TARGET)]
pub(crate) enum AuthCommand {
    /// Enable authentication, and check the permissions of each request
    #[command(after_help = "Requires a user root with a password: etcd user add root")]
    Enable {
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Disable authentication: allow every client everything
    Disable {
        #[command(flatten)]
        cluster: ClusterArg,
    },
}

/// The action of a command.
enum AccountAction {
    Change(Change),
    /// A change of the grants for a key.
    Grant(Change, KeyName),
    AddToken(Change),
    ListUsers,
    ListRoles,
    ListTokens,
}

fn change(method: Method, path: String, done: String) -> AccountAction {
    AccountAction::Change(Change::new(method, path, done))
}

impl PasswordArgs {
    /// Reads the new password of a user from the file, or asks for it.
    fn read(self, user: &UserName) -> Result<String, Box<dyn Error>> {
        if let Some(path) = self.new_password_file {
            return Ok(first_line("password", &path)?);
        }
        Ok(ask(&format!("New password for {user}: ")).map_err(TrustError::Password)?)
    }
}

impl GrantedKeys {
    /// Returns the name of the key, and the field of the request.
    fn name(&self) -> Result<(KeyName, (&'static str, String)), clap::Error> {
        let name = self.exact.name_to_change(self.key.as_deref())?;
        let field = match name.key() {
            _ if self.all => ("all", "true".to_owned()),
            key if key.is_clean() => ("key", key.to_string()),
            key => ("exact", key.to_string()),
        };
        Ok((name, field))
    }
}

impl UserCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let (action, cluster) = match self {
            Self::List { cluster } => (AccountAction::ListUsers, cluster),
            Self::Add { name, password, no_password, cluster } => {
                let password = (!no_password).then(|| password.read(&name)).transpose()?;
                let add = Change::new(Method::POST, user_path(&name), format!("added user {name}"));
                (AccountAction::Change(add.with(password.map(|it| ("password", it)))), cluster)
            }
            Self::Password { name, password, cluster } => {
                let done = format!("changed the password of user {name}");
                let set = Change::new(Method::PUT, user_path(&name), done);
                (AccountAction::Change(set.with([("password", password.read(&name)?)])), cluster)
            }
            Self::Grant { name, role, cluster } => {
                let path = user_path(&name) + &role_path(&role);
                (change(Method::PUT, path, format!("granted role {role} to user {name}")), cluster)
            }
            Self::Revoke { name, role, cluster } => {
                let path = user_path(&name) + &role_path(&role);
                let done = format!("revoked role {role} from user {name}");
                (change(Method::DELETE, path, done), cluster)
            }
            Self::Remove { name, cluster } => {
                let done = format!("removed user {name}");
                (change(Method::DELETE, user_path(&name), done), cluster)
            }
        };
        action.run(cluster)
    }
}

impl RoleCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let (action, cluster) = match self {
            Self::List { cluster } => (AccountAction::ListRoles, cluster),
            Self::Add { name, cluster } => {
                let done = format!("added role {name}");
                (change(Method::POST, role_path(&name), done), cluster)
            }
            Self::Grant { name, right, keys, cluster } => {
                let what = match right {
                    Right::Read => "read",
                    Right::Write => "write",
                    Right::ReadWrite => "read and write",
                };
                let (key, field) = keys.name()?;
                let subtree = format!("{} and all keys below it", Printable(key.key()));
                let keys = if keys.all { "all keys" } else { &subtree };
                let done = format!("allowed role {name} to {what} {keys}");
                let fields = vec![("right", right.to_string()), field];
                let path = role_path(&name) + "/grants";
                let change = Change { method: Method::PUT, path, fields, done };
                (AccountAction::Grant(change, key), cluster)
            }
            Self::Revoke { name, keys, cluster } => {
                let (key, field) = keys.name()?;
                let what = Printable(if keys.all { "all keys" } else { key.key().as_str() });
                let done = format!("revoked access to {what} from role {name}");
                let path = role_path(&name) + "/grants";
                let change = Change { method: Method::DELETE, path, fields: vec![field], done };
                (AccountAction::Grant(change, key), cluster)
            }
            Self::Remove { name, cluster } => {
                let done = format!("removed role {name}");
                (change(Method::DELETE, role_path(&name), done), cluster)
            }
        };
        action.run(cluster)
    }
}

impl TokenCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let (action, cluster) = match self {
            Self::List { cluster } => (AccountAction::ListTokens, cluster),
            Self::Add { name, ttl, cluster } => {
                let ttl = ttl.map(|ttl| ("ttl", ttl.to_string()));
                let add = Change::new(Method::POST, "/tokens".to_owned(), String::new());
                (AccountAction::AddToken(add.with([("user", name.to_string())]).with(ttl)), cluster)
            }
            Self::Remove { id, cluster } => {
                let done = format!("removed token {id}");
                (change(Method::DELETE, format!("/tokens/{id}"), done), cluster)
            }
        };
        action.run(cluster)
    }
}

impl AuthCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let (enabled, done, cluster) = match self {
            Self::Enable { cluster } => (true, "enabled authentication", cluster),
            Self::Disable { cluster } => (false, "disabled authentication", cluster),
        };
        let fields = vec![("enabled", enabled.to_string())];
        let (path, done) = (String::new(), done.to_owned());
        AccountAction::Change(Change { method: Method::PUT, path, fields, done }).run(cluster)
    }
}

impl AccountAction {
    fn run(self, cluster: ClusterArg) -> Result<(), Box<dyn Error>> {
        let mut client = cluster.endpoint_or_socket()?;
        wait(async |out| match self {
            Self::Change(change) => accounts::change(&mut client, change, out).await,
            Self::Grant(change, key) => {
                accounts::change_grant(&mut client, change, &key, out).await
            }
            Self::AddToken(change) => accounts::add_token(&mut client, change, out).await,
            Self::ListUsers => accounts::list_users(&mut client, out).await,
            Self::ListRoles => accounts::list_roles(&mut client, out).await,
            Self::ListTokens => accounts::list_tokens(&mut client, out).await,
        })
    }
}
