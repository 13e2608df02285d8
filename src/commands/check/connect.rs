//! Finds the endpoint and its TLS files: those that are given, or else those of etcd's settings.
//!
//! The default port of `-u` is 2379 here. With `unixs://localhost:2379`, the member's certificate must name
//! `localhost`, as for etcdctl.

use std::io;
use std::net::Ipv4Addr;
use std::path::{PathBuf, absolute};

use etcd_base::tls::{ClientTls, HAS_AWS_LC, TlsFileError, objection_to_client};
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::v3_messages::Member;
use etcd_machine::etcd_client::{CallError, Connection, Endpoint, code, socket_of};
use etcd_server::api::{ETCD_PORT, ListenAddress};
use etcd_server::process::Options;

use super::report::{Fact, Level, Report, Subject};

/// The certificate that etcd makes for `--auto-tls`, in its data directory.
const AUTO_CERTIFICATE: &str = "fixtures/client/cert.pem";

/// Makes the paths of Unix sockets independent of the working directory.
pub(super) fn anchor_sockets(connection: &mut Connection) -> io::Result<()> {
    for url in &mut connection.urls {
        if let Some((scheme, path)) = socket_of(url) {
            *url = format!("{scheme}://{}", absolute(path)?.display());
        }
    }
    Ok(())
}

/// Returns an endpoint and the members of its cluster, or reports why there is none.
pub(super) async fn open(
    connection: &Connection,
    options: Option<&Options>,
    report: &mut Report,
) -> Option<(Endpoint, Vec<Member>)> {
    let tls = tls_for(connection, options);
    let mut failures = Vec::new();
    for url in urls_to_try(connection, options) {
        let tls = match &tls {
            Err(error) if url.starts_with("https://") || url.starts_with("unixs://") => {
                failures.push(format!("{url}: {}", ErrorChain(error)));
                continue;
            }
            tls => tls.as_ref().ok().and_then(Option::as_ref),
        };
        match Endpoint::open(&url, tls, connection.login.as_ref()).await {
            Ok(opened) => {
                report.state("endpoint", Fact::Text(url));
                return Some(opened);
            }
            Err(CallError::Transport(why)) => failures.push(format!("{url}: {why}")),
            Err(CallError::Refused(_, why)) if why.contains("learner") => {
                failures.push(format!("{url}: {why}"));
            }
            Err(refusal) => {
                report_failure(&url, &refusal, report);
                return None;
            }
        }
    }
    if failures.is_empty() {
        failures.push("the settings name no usable endpoint".to_owned());
    }
    let remedy = if options.is_some_and(|it| it.tls.auto) && !HAS_AWS_LC {
        "with --auto-tls, the member has a key of P-521, which needs a build with --features aws-lc-rs"
    } else {
        "name a running member that has a vote with -u, and for TLS, --ca-file, --cert-file and --key-file"
    };
    let why = failures.join("; ");
    let message = format!("cannot read the members and the data: {why}; {remedy}");
    report.add(Level::Unchecked, Subject::Endpoint, message);
    None
}

fn urls_to_try(connection: &Connection, options: Option<&Options>) -> Vec<String> {
    if connection.urls.is_empty() {
        return options.map_or_default(urls_of);
    }
    connection.complete_urls()
}

fn tls_for(
    connection: &Connection,
    options: Option<&Options>,
) -> Result<Option<ClientTls>, TlsFileError> {
    let given = connection.authority.clone().map(|path| vec![path]);
    let trusted = given.or(options.map(trusted_by)).filter(|files| !files.is_empty());
    let identity = connection.identity.clone().or_else(|| identity_in(options?));
    trusted.map(|trusted| ClientTls::for_etcd(&trusted, identity)).transpose()
}

/// Reports a call that has failed, so that the rest is unchecked.
pub(super) fn report_failure(url: &str, error: &CallError, report: &mut Report) {
    use code::{FAILED_PRECONDITION, INVALID_ARGUMENT, PERMISSION_DENIED, UNAUTHENTICATED};
    let remedy = match error {
        CallError::Refused(
            FAILED_PRECONDITION | INVALID_ARGUMENT | PERMISSION_DENIED | UNAUTHENTICATED,
            _,
        ) => "name a user with the role root in --user, or its certificate in --cert-file",
        _ => "check the health of the cluster, and try again",
    };
    let message = format!("cannot read the data at {url}: {error}; {remedy}");
    report.add(Level::Unchecked, Subject::Endpoint, message);
}

/// Returns where a member with these options serves clients. The advertised URL is last, as it may lead to
/// another member.
fn urls_of(options: &Options) -> Vec<String> {
    let (listen, has_tls) = (&options.listen, options.tls.is_for_clients());
    let given = listen.clients.iter().filter(|(_, role)| role.is_etcd);
    let given = given.map(|(at, role)| (at.clone(), has_tls && !role.is_plain));
    let default = listen.clients_if_free.filter(|at| at.port() == ETCD_PORT);
    let url = |(address, has_tls): (ListenAddress, bool)| match address {
        ListenAddress::Port(at) if at.port() == 0 => None,
        ListenAddress::Port(at) if at.ip().is_unspecified() => {
            Some(ListenAddress::Port((Ipv4Addr::LOCALHOST, at.port()).into()).url(has_tls))
        }
        _ => Some(address.url(has_tls)),
    };
    let all = given.chain(default.map(|at| (ListenAddress::Port(at), has_tls)));
    let mut urls: Vec<_> = all.filter_map(url).collect();
    let advertised = options.client_url.clone().filter(|url| !url.ends_with(":0"));
    urls.extend(advertised.filter(|url| !urls.contains(url)));
    urls
}

/// Returns the files that vouch for the member. Its own certificate is among them, since the settings need not name
/// that one's CA.
fn trusted_by(options: &Options) -> Vec<PathBuf> {
    match &options.tls.clients {
        Some(files) => files.ca.iter().chain([&files.cert]).cloned().collect(),
        None if options.tls.auto => vec![options.data_dir.join(AUTO_CERTIFICATE)],
        None => Vec::new(),
    }
}

/// Returns a certificate of the member that its client port accepts, if that requires one, and its key.
fn identity_in(options: &Options) -> Option<(PathBuf, PathBuf)> {
    let port = options.tls.clients.as_ref().filter(|files| files.ca.is_some())?;
    let mut own = [port].into_iter().chain(&options.tls.peers);
    let accepted = own.find(|own| matches!(objection_to_client(port, &own.cert), Ok(None)))?;
    Some((accepted.cert.clone(), accepted.key.clone()))
}
