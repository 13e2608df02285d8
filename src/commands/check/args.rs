//! The arguments of `etcd check`, and how it reads the settings of another process as those of a machine.

use std::error::Error;
use std::ffi::OsString;
use std::path::{PathBuf, absolute};

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{ArgGroup, Args, FromArgMatches as _};
use etcd_base::util::error_chain::ErrorChain;
use etcd_machine::etcd_client::{Connection, Login};
use etcd_server::process::Options;

use super::connect::anchor_sockets;
use super::{Check, Invocation, Level, Process, Report, Subject};
use crate::flags::environment;
use crate::flags::home_dir;
use crate::flags::trust_args::{CONNECTION, TrustArgs, first_line, may_have_password};
use crate::keys::CommandStatus;
use crate::serve::ServeArgs;
use crate::serve::settings::{MergedSettings, merge};
use crate::serve::tls_args::current_flag;
use crate::shared::TrustError;
use crate::shared::output::wait;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true).multiple(true))]
#[command(group = ArgGroup::new("where").args(["line", "pid", "file", "url"]).multiple(true))]
#[command(after_help = "\
Find the obstacles, on each member while it still serves:
  etcd check --pid 1234
  etcd check --file /etc/default/etcd --user root
  etcd check -- etcd --name a --data-dir /var/lib/etcd

Compare the data after the move, before clients write:
  etcd check --snapshot snapshot.db -u 10.0.0.1:2379

It changes nothing. Exit status: 0 if there are at most warnings, 9 for an
obstacle or a difference, 6 if a part could not be checked.")]
pub(crate) struct CheckArgs {
    /// Command line of etcd, after --
    #[arg(last = true, value_name = "LINE", group = "what")]
    line: Vec<OsString>,
    /// Take the settings from this running process
    #[arg(long, value_name = "PID", group = "what", conflicts_with_all = ["line", "file"])]
    pid: Option<u32>,
    /// Take them from this file of YAML or variables
    #[arg(long, value_name = "FILE", group = "what")]
    file: Vec<PathBuf>,
    /// Check this certificate of a client, too
    #[arg(long, value_name = "FILE", conflicts_with = "snapshot")]
    client: Vec<PathBuf>,
    /// Only compare the data with this snapshot
    #[arg(long, value_name = "FILE", group = "what", requires = "where")]
    snapshot: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Client port of a member [default: that in
    /// the settings, with their certificates]
    #[arg(short = 'u', long, value_name = "URL,...", value_delimiter = ',')]
    #[arg(help_heading = CONNECTION, verbatim_doc_comment)]
    url: Vec<String>,
    #[command(flatten)]
    trust: TrustArgs,
}

impl CheckArgs {
    /// Runs the check. `program` is the definition of the whole command line, by which settings are read.
    pub(crate) fn run(self, program: clap::Command) -> Result<(), Box<dyn Error>> {
        // These paths must not depend on the working directory, which becomes that of the process.
        let mut connection = connection(self.url, &self.trust)?;
        if self.pid.is_some() {
            anchor_sockets(&mut connection)?;
        }
        let clients = self.client.iter().chain(&self.trust.certificate).map(absolute);
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        let snapshot = self.snapshot.map(absolute).transpose()?;
        let process = self.pid.map(Process);
        let invocation = match process {
            Some(process) => Some(process.enter()),
            None if self.line.is_empty() && self.file.is_empty() => None,
            None => Some(Invocation::of(self.line, &self.file)),
        };
        let invocation = invocation.transpose().map_err(|error| usage(&error))?;
        let mut report = Report::default();
        let (options, has_client_port) =
            invocation.map_or((None, false), |it| read_settings(program, it, &mut report));
        let check = Check { options, has_client_port, process, connection };
        wait(async |out| {
            match snapshot {
                Some(snapshot) => {
                    // The settings only tell the endpoint.
                    report = Report::default();
                    check.compare(&snapshot, &mut report).await.map_err(|error| usage(&error))?;
                }
                None => check.find_obstacles(&clients, &mut report).await,
            }
            let written = if self.json { report.write_json(out) } else { report.write_text(out) };
            written.map_err(clap::Error::from)
        })?;
        if report.status() == 0 { Ok(()) } else { Err(CommandStatus(report.status()).into()) }
    }
}

fn usage(error: &dyn Error) -> clap::Error {
    clap::Error::raw(ErrorKind::InvalidValue, format!("{}\n", ErrorChain(error)))
}

fn connection(urls: Vec<String>, trust: &TrustArgs) -> Result<Connection, Box<dyn Error>> {
    if urls.iter().any(|url| may_have_password(url)) {
        return Err(TrustError::Address.into());
    }
    let path = |path: &Option<PathBuf>| path.as_ref().map(absolute).transpose();
    let token = trust.token_file.as_ref().map(|path| first_line("token", path)).transpose()?;
    let password = trust.password()?.map(|(user, it)| Login::Password(user, it));
    Ok(Connection {
        urls,
        authority: path(&trust.authority)?,
        identity: path(&trust.certificate)?.zip(path(&trust.own_key)?),
        login: password.or(token.map(Login::Token)),
    })
}

/// Reads settings as a start does, and reports all that it refuses. Returns the options that the others give, and
/// whether the flags of the client port are among those.
fn read_settings(
    program: clap::Command,
    invocation: Invocation,
    report: &mut Report,
) -> (Option<Options>, bool) {
    let command = home_dir::install(program);
    let line: Vec<_> = invocation.line.into_iter().map(current_flag).collect();
    let variables = environment::read(invocation.environment.into_iter());
    let MergedSettings { line, warnings, errors, .. } = merge(&command, &line, variables);
    for warning in warnings {
        report.add(Level::Warning, Subject::Settings, warning);
    }
    for error in &errors {
        report.add(Level::Obstacle, Subject::Settings, ErrorChain(error));
    }
    let (flags, refusals) = parse_all(&command, &line);
    for refusal in &refusals {
        report.add(Level::Obstacle, Subject::Settings, refusal);
    }
    let Some(flags) = flags else { return (None, false) };
    let (options, contradictions) =
        report.with_warnings(Subject::Settings, || flags.into_options_and_errors());
    for error in &contradictions {
        report.add(Level::Obstacle, Subject::Settings, ErrorChain(&**error));
    }
    let is_complete = errors.is_empty() && refusals.is_empty();
    // A default port may stand in the place of a refused setting.
    let names_port = options.listen.clients_if_free.is_none();
    (Some(options), is_complete || names_port)
}

/// Returns the flags that can be parsed together, and the errors of the others. clap stops at its first error, so
/// after one, the flags are added one by one, and the missing ones are asked for at the end.
fn parse_all(command: &clap::Command, line: &[OsString]) -> (Option<ServeArgs>, Vec<String>) {
    if let Ok(flags) = parse(command, line) {
        return (Some(flags), Vec::new());
    }
    let lenient = command.clone().mut_args(|flag| flag.requires(Resettable::Reset));
    let (mut accepted, mut errors) = (line[..1].to_vec(), Vec::new());
    // A value belongs to the flag before it.
    for flag in line[1..].chunk_by(|_, next| !next.as_encoded_bytes().starts_with(b"-")) {
        let tried = [&accepted[..], flag].concat();
        match parse(&lenient, &tried) {
            Ok(_) => accepted = tried,
            Err(error) => errors.push(error),
        }
    }
    errors.extend(parse(command, &accepted).err());
    (parse(&lenient, &accepted).ok(), errors)
}

/// Returns the flags of a machine with this command line, or the error with which it would stop.
fn parse(command: &clap::Command, line: &[OsString]) -> Result<ServeArgs, String> {
    let matches = command.clone().try_get_matches_from(line);
    matches.and_then(|it| ServeArgs::from_arg_matches(&it)).map_err(|error| {
        // The paragraphs after the first one are about the usage.
        let text = error.to_string();
        let first = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
        format!("{}; see etcd --help-all", first.split_whitespace().collect::<Vec<_>>().join(" "))
    })
}
