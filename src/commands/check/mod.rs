//! `etcd check`: finds what stands in the way of replacing an etcd, and what differs afterwards.
//!
//! ```text
//! command line, files or process ─▶ options ─▶ certificates, directory, members   `machine`
//!            `source`                  │
//!                                      └─▶ endpoint ─▶ names, keys, leases        `data`, `sizes`
//!                                         `connect`  └▶ compared with a snapshot   `compare`
//! ```
//!
//! It only reads. It has no rules of its own for what a start or a restore refuses: it calls their code, and reports
//! their errors and warnings.
//!
//! *Limits*: a restore also takes the versions of keys since the last compaction, which are not read here.

mod accounts;
pub(crate) mod args;
mod compare;
mod connect;
mod data;
mod machine;
mod report;
mod sizes;
mod source;
mod variables;

use std::io;
use std::path::{Path, PathBuf};

use etcd_machine::etcd_client::Connection;
use etcd_server::process::Options;

use compare::Expected;
use connect::report_failure;
use report::Fact;

pub(crate) use report::{Level, Report, Subject};
pub(crate) use source::{Invocation, Process};

/// The snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}", .0.display())]
pub(crate) struct InvalidSnapshot(PathBuf, #[source] io::Error);

/// A member of a cluster, and how to reach it.
pub(crate) struct Check {
    /// What this store makes of its settings, without those that it refuses.
    pub options: Option<Options>,
    /// Whether they have its addresses and certificates for clients.
    pub(crate) has_client_port: bool,
    pub process: Option<Process>,
    pub(crate) connection: Connection,
}

impl Check {
    /// Reports the obstacles to replacing it, also for clients with these certificates.
    pub(crate) async fn find_obstacles(&self, clients: &[PathBuf], report: &mut Report) {
        let Some(options) = &self.options else { return };
        report.state("name", Fact::Text(options.name.clone()));
        let dir = machine::check_directory(options, self.process, report);
        if let Some(dir) = &dir {
            report.state("data directory", Fact::Text(dir.display().to_string()));
        }
        let opened = connect::open(&self.connection, self.client_port(), report).await;
        let is_alone = opened.as_ref().is_some_and(|(_, members)| machine::is_alone(members));
        machine::check_certificates(options, clients, is_alone, report);
        let Some((endpoint, members)) = opened else { return };
        report.state("members", machine::member_list(&members));
        machine::check_members(options, &members, report);
        if options.of_etcd.awaits_authentication
            && matches!(endpoint.has_authentication().await, Ok(Some(false)))
        {
            let message = "ETCD_ROOT_PASSWORD is set, but authentication is disabled, so clients on other hosts would be refused; enable it, or unset that variable";
            report.add(Level::Obstacle, Subject::Settings, message);
        }
        match data::check(&endpoint, report).await {
            Ok(size) => {
                sizes::check_memory(size, options, self.process, report);
                if let Some(dir) = &dir {
                    sizes::check_disk(size, options, dir, report);
                }
            }
            Err(error) => report_failure(&endpoint.url, &error, report),
        }
    }

    /// Reports how its data differs from a snapshot.
    pub(crate) async fn compare(
        &self,
        snapshot: &Path,
        report: &mut Report,
    ) -> Result<(), InvalidSnapshot> {
        let expected = report.with_warnings(Subject::Keys, || Expected::read(snapshot));
        let expected = expected.map_err(|error| InvalidSnapshot(snapshot.to_owned(), error))?;
        if let Some((endpoint, _)) =
            connect::open(&self.connection, self.client_port(), report).await
            && let Err(error) = expected.compare(&endpoint, report).await
        {
            report_failure(&endpoint.url, &error, report);
        }
        Ok(())
    }

    /// Returns the options if they tell the endpoint. The default one may be that of another cluster.
    fn client_port(&self) -> Option<&Options> {
        self.options.as_ref().filter(|_| self.has_client_port)
    }
}
