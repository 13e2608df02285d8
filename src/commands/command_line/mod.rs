//! The command line. Without a subcommand, `etcd` runs a machine, with the flags of the original
//! etcd.

mod advice;
mod help;
mod proxies;
mod stray_mirror;
mod suggestions;
#[cfg(test)]
mod tests;
mod version;

use std::error::Error;
use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use etcd_base::util::error_chain;
use etcd_base::util::printable::Printable;
use etcd_log::LogError;

use crate::accounts::AccountError;
use crate::accounts::args::{AuthCommand, RoleCommand, TokenCommand, UserCommand};
use crate::backup::args::BackupCommand;
use crate::bench::args::BenchCommand;
use crate::certificates::args::CertCommand;
use crate::check::args::CheckArgs;
use crate::erase::args::{EraseArgs, RetainArgs};
pub use crate::etcdctl::foreign_commands::FOREIGN_COMMANDS;
use etcd_server::process::{self, ServeError};
use etcd_storage::checkpoint::CheckpointError;
use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::directory::recovery::RecoveryError;

use crate::etcdctl::{self, foreign_commands, foreign_flags};
use crate::flags::store::StoreError;
use crate::flags::{connection, environment, home_dir, when};
use crate::import::ImportError;
use crate::import::args::ImportArgs;
use crate::joining::args::{CaCommand, JoinTokenArgs};
use crate::keys::args::KeyCommand;
use crate::keys::{CommandStatus, KeyError};
use crate::log::ToolError;
use crate::log::args::{LogCommand, log_arg};
use crate::machines::args::MachineCommand;
use crate::mirror::args::MirrorCommand;
use crate::pages::PagesCommand;
use crate::quotas::args::QuotaCommand;
use crate::recover::args::RecoverArgs;
use crate::restore::args::RestoreArgs;
use crate::serve::ServeArgs;
use crate::serve::at_start::AT_START;
use crate::serve::etcd_settings::Contradiction;
use crate::serve::settings::{MergedSettings, SettingError, is_tool, merge};
use crate::serve::tls_args::current_flag;
use crate::shared::TrustError;
use crate::shared::advised::Advised;
use crate::shared::output::start_logging;
use crate::snapshot::args::SnapshotArgs;
use crate::status::Unhealthy;
use crate::status::args::StatusArgs;
use crate::top::args::TopArgs;
use crate::{bench, top};
use proxies::{NoProxy, refuse_proxy};

/// The flags that only print something, and so work despite invalid settings.
const INFORMING_FLAGS: [&str; 5] = ["-h", "--help", "--help-all", "-V", "--version"];

/// A replicated key-value store that keeps every change in a log
#[derive(Debug, Parser)]
#[command(name = "etcd", version = version::text())]
#[command(args_conflicts_with_subcommands = true, max_term_width = 100)]
#[command(arg = help::flag_for_all())]
#[command(
    after_help = "Without a command, etcd runs a machine. With no options it serves clients at\n\
                  127.0.0.1:4001 and keeps its data in ./default.etcd. A SIZE is a number of\n\
                  bytes, or has a unit: 64kB, 64MiB, 10GiB.\n\n\
                  Set a key, read it, and wait for its changes:\n  \
                    etcd set /app/port 80\n  \
                    etcd get /app/port\n  \
                    etcd watch /app\n\n\
                  The exit status is 2 for invalid arguments, 4 if a key does not exist, 5 if a\n\
                  condition fails or a lock is held, 6 if no machine responds, 3 if a machine\n\
                  cannot run until an operator acts, and 1 for other errors.\n\n\
                  Start a cluster of three machines on one computer:\n  \
                    etcd -d node1\n  \
                    etcd -c 4002 -s 7002 -C 127.0.0.1:7001 -d node2\n  \
                    etcd -c 4003 -s 7003 -C 127.0.0.1:7001 -d node3\n\n\
                  On three computers, with the same list on each and its own address:\n  \
                    etcd -a 10.0.0.1 -C 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001\n\n\
                  Flags can also be set in the environment (ETCD_CLIENT_PORT=4002), or in the file\n\
                  that --config names (client-port = 4002). ETCD_DATA_DIR is the default of\n\
                  --data-dir in all commands.\n\n\
                  These variables name the store of all commands. Flags win over them,\n\
                  and a machine ignores them:\n  \
                    ETCD_CLI_URL, ETCD_CLI_DATA_DIR\n  \
                    ETCD_CLI_CA_FILE, ETCD_CLI_CERT_FILE, ETCD_CLI_KEY_FILE\n  \
                    ETCD_CLI_USER, ETCD_CLI_PASSWORD_FILE, ETCD_CLI_TOKEN_FILE"
)]
pub struct Cli {
    #[command(flatten)]
    pub serve: ServeArgs,
    #[command(subcommand)]
    command: Option<Command>,
    /// Warnings about the arguments and the environment.
    #[arg(skip)]
    warnings: Vec<String>,
    /// Whether the command uses its default address although variables of etcdctl are set.
    #[arg(skip)]
    ignores_etcdctl: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Key(KeyCommand),
    /// Import keys from Consul, another etcd, or lines of text
    Import(ImportArgs),
    /// Remove earlier values of keys from history, for good
    Erase(EraseArgs),
    /// List or limit how long earlier values of keys are kept
    Retain(RetainArgs),
    /// Show, search, check, export, import or fork a log
    #[command(subcommand)]
    Log(LogCommand),
    /// Show the health of a cluster and of its machines
    Status(StatusArgs),
    /// Show the prefixes, keys and users that write or hold most
    #[command(after_help = top::args::HELP)]
    Top(TopArgs),
    /// List or change the machines of a cluster
    #[command(subcommand, visible_alias = "member")]
    Machine(MachineCommand),
    /// Show or verify a mirror of another etcd
    #[command(subcommand)]
    Mirror(MirrorCommand),
    /// List, add, change or remove users
    #[command(subcommand)]
    User(UserCommand),
    /// List, add, change or remove roles, which hold permissions
    #[command(subcommand)]
    Role(RoleCommand),
    /// List, create or remove tokens, which authenticate programs
    #[command(subcommand)]
    Token(TokenCommand),
    /// Enable or disable authentication
    #[command(subcommand)]
    Auth(AuthCommand),
    /// List, set or remove quotas for keys and values
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Create or revoke certificates for TLS
    #[command(subcommand)]
    Cert(CertCommand),
    /// Create a join token for a new machine, with --peer-auto-tls
    JoinToken(JoinTokenArgs),
    /// Create, export or replace the CAs of automatic TLS
    #[command(subcommand)]
    Ca(CaCommand),
    /// Create, list or check backups
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Check a move from etcd, before and after it
    Check(CheckArgs),
    /// Create a new cluster from a backup, or a snapshot of etcd
    Restore(RestoreArgs),
    /// Write the keys of a point in time as a snapshot for etcdutl
    Snapshot(SnapshotArgs),
    /// Create a new cluster from one surviving machine
    Recover(RecoverArgs),
    /// Measure the throughput and latency of a cluster
    #[command(subcommand, after_help = bench::args::HELP)]
    Bench(BenchCommand),
    /// Write man pages or shell completions
    #[command(subcommand)]
    Pages(PagesCommand),
}

impl Cli {
    /// Parses the command line, the environment and the configuration file. Accepts the flags of
    /// 2013 with a single dash. Ends the process on invalid arguments, and after printing help.
    ///
    /// # Errors
    ///
    /// If the environment or the configuration file is invalid.
    pub fn read() -> Result<Self, Box<dyn Error>> {
        let line: Vec<_> = std::env::args_os().map(current_flag).collect();
        refuse_proxy(&line)?;
        foreign_commands::refuse_line(&line)?;
        let variables = environment::read(std::env::vars_os());
        let mut command = home_dir::install(Self::command());
        suggestions::refuse_without_group(&command, &line)?;
        let line = etcdctl::move_global_flags(&command, line);
        let (cli, warnings) = if is_tool(&command, &line) {
            command = etcdctl::with_key_alias(command);
            let line = when::join_day_and_time(&command, line);
            if let Some(dir) = environment::data_dir(&variables) {
                // clap requires a `'static` default.
                command = environment::with_data_dir(command, Box::leak(dir.into()));
            }
            let line = log_arg::as_flag(&command, line, &variables);
            let line = etcdctl::merge(&command, line, |name| std::env::var_os(name));
            let line = connection::merge(&command, line, &variables)?;
            let ignores_etcdctl = etcdctl::ignores_variables(&command, &line);
            let warnings =
                [environment::warnings_of_tool(&variables), connection::warnings(&variables)];
            (Self { ignores_etcdctl, ..Self::parse_with(command, &line) }, warnings.concat())
        } else {
            let merged = stray_mirror::settings_without_it(&command, &line, &variables);
            let MergedSettings { line, warnings, errors, overridden_dirs } =
                merged.unwrap_or_else(|| merge(&command, &line, variables));
            let asks = line.iter().any(|word| INFORMING_FLAGS.iter().any(|flag| word == flag));
            if !errors.is_empty() && !asks {
                return Err(SettingError(itertools::join(errors, "; ")).into());
            }
            let mut cli = Self::parse_with(command, &line);
            cli.serve.overridden_dirs = overridden_dirs;
            (cli, warnings)
        };
        Ok(Self { warnings, ..cli })
    }

    /// Parses arguments. Ends the process if they are invalid, and after printing help.
    fn parse_with(mut command: clap::Command, line: &[OsString]) -> Self {
        let unparsed = command.clone();
        let matches = command.try_get_matches_from_mut(line).unwrap_or_else(|error| {
            use ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand};
            // The layout hides flags and commands, so it is only used to print the help.
            if matches!(error.kind(), DisplayHelp | DisplayHelpOnMissingArgumentOrSubcommand) {
                help::laid_out(unparsed, line).get_matches_from(line);
            }
            let explained = foreign_flags::explain(&error, &command, line);
            explained.unwrap_or_else(|| suggestions::harmless(error)).exit()
        });
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit())
    }

    /// Runs the command.
    ///
    /// # Errors
    ///
    /// If the command fails.
    pub fn run(self) -> Result<(), Box<dyn Error>> {
        start_logging(self.serve.log_level(), self.serve.log_format);
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
        if self.ignores_etcdctl {
            return self.run_command().map_err(etcdctl::with_advice);
        }
        self.run_command()
    }

    fn run_command(self) -> Result<(), Box<dyn Error>> {
        match self.command {
            None => Ok(process::run(self.serve.into_options()?, AT_START)?),
            Some(Command::Auth(command)) => command.run(),
            Some(Command::Backup(command)) => command.run(),
            Some(Command::Bench(command)) => command.run(),
            Some(Command::Ca(command)) => command.run(),
            Some(Command::Cert(command)) => command.run(),
            Some(Command::Check(args)) => args.run(Self::command()),
            Some(Command::Erase(args)) => args.run(),
            Some(Command::Import(args)) => args.run(),
            Some(Command::JoinToken(args)) => args.run(),
            Some(Command::Key(command)) => command.run(),
            Some(Command::Log(command)) => command.run(),
            Some(Command::Machine(command)) => command.run(),
            Some(Command::Mirror(command)) => command.run(),
            Some(Command::Pages(command)) => {
                command.run(&mut Self::command().version(version::VERSION))
            }
            Some(Command::Quota(command)) => command.run(),
            Some(Command::Recover(args)) => args.run(),
            Some(Command::Retain(args)) => args.run(),
            Some(Command::Restore(args)) => args.run(),
            Some(Command::Role(command)) => command.run(),
            Some(Command::Snapshot(args)) => args.run(),
            Some(Command::Status(args)) => args.run(),
            Some(Command::Token(command)) => command.run(),
            Some(Command::Top(args)) => args.run(),
            Some(Command::User(command)) => command.run(),
        }
    }
}

/// Returns whether a command line runs a machine, not a subcommand. The flags of a machine exclude
/// subcommands, so only the global flags of etcdctl can come before one.
pub fn runs_machine(mut line: impl Iterator<Item = OsString>) -> bool {
    line.nth(1).is_none_or(|first| {
        first.as_encoded_bytes().starts_with(b"-") && etcdctl::global_flag(&first).is_none()
    })
}

/// Returns the exit status for an error: 2 for invalid arguments or configuration, 3 for a machine
/// that cannot run without an operator's action, and 1 for failures that a restart may resolve.
/// Commands for keys have further ones: see [`KeyError::status`].
pub fn status(error: &(dyn Error + 'static)) -> u8 {
    use ServeError::{
        Consensus, Election, Join, Joining, Name, NoAuthority, NoCluster, NoMirror, OtherName,
        Plan, Removed, RestoredAlone, Tls, Unadvertised, WasRemoved,
    };
    if let Some(CommandStatus(status)) = error.downcast_ref() {
        return *status;
    }
    if let Some(Advised { error, .. }) = error.downcast_ref() {
        return status(&**error);
    }
    if let Some(error) = error.downcast_ref::<KeyError>() {
        return error.status();
    }
    if let Some(AccountError::Key(error)) = error.downcast_ref() {
        return error.status();
    }
    if let Some(error) = error.downcast_ref::<Unhealthy>() {
        return error.status();
    }
    let is_of_line = matches!(error.downcast_ref(), Some(ToolError::Store(_)))
        || error.is::<StoreError>()
        || error.is::<TrustError>()
        || error.is::<NoProxy>()
        || error.is::<SettingError>()
        || error.is::<Contradiction>();
    if let Some(error) = error.downcast_ref::<ImportError>() {
        return error.status();
    }
    match error.downcast_ref() {
        Some(Name(_) | Election { .. } | Unadvertised(_) | Tls(_) | NoAuthority) => 2,
        Some(
            Removed
            | WasRemoved(_)
            | OtherName { .. }
            | Joining(_)
            | Join(_)
            | NoCluster
            | NoMirror(_)
            | Plan(_)
            | RestoredAlone,
        ) => 3,
        Some(error) if is_of_later_version(error) => 3,
        Some(Consensus(error)) if error.is_permanent() => 3,
        Some(error) if advice::advice(error).is_some() => 3,
        _ if is_of_line => 2,
        _ => 1,
    }
}

/// Returns whether the error is data in the format of a later version.
fn is_of_later_version(error: &ServeError) -> bool {
    match error {
        ServeError::DataDir(error) => {
            matches!(error, DataDirError::NewerFormat { .. } | DataDirError::NewerLogFormat { .. })
        }
        ServeError::Recovery(RecoveryError::NewerLogFormat { .. }) => true,
        ServeError::Log(error) | ServeError::Recovery(RecoveryError::Log(error)) => {
            matches!(error, LogError::NewerFormat { .. } | LogError::LaterWord { .. })
        }
        ServeError::Recovery(RecoveryError::Checkpoint(error)) => {
            matches!(error, CheckpointError::NewerFormat { .. })
        }
        _ => false,
    }
}

/// Reports the error that ends the program, on one line, and on a second line the remedy for
/// damage. The status of a command that was run needs no message.
pub fn print_error(error: &(dyn Error + 'static)) {
    if error.is::<CommandStatus>() {
        return;
    }
    error_chain::print_error(error);
    if let Some(advice) = error.downcast_ref().and_then(advice::advice) {
        error_chain::report_at_exit(&format_args!("what to do: {}", Printable(advice)));
    }
}
