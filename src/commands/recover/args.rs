//! The arguments of `etcd recover`.

use std::error::Error;
use std::io;

use clap::Args;
use etcd_storage::directory::release::Release;

use crate::flags::store::DirArg;
use crate::log::ToolError;
use crate::recover;
use crate::shared::output::is_closed_pipe;

/// What to recover from.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    dir: DirArg,
    /// Confirm that the other machines are lost,
    /// with the writes that only they have
    #[arg(verbatim_doc_comment)]
    #[arg(long, required = true)]
    force_new_cluster: bool,
    /// Keep a damaged log up to the damage, as in
    /// a copy that was taken under writes; later
    /// writes are lost
    #[arg(long, verbatim_doc_comment)]
    intact_part: bool,
    #[command(flatten)]
    compatible: CompatibleArg,
}

/// The release that a cluster which replaces a lost one can go back to.
#[derive(Debug, Args)]
pub(crate) struct CompatibleArg {
    /// Keep the log readable for RELEASE (such as
    /// 0.9.0), so that an upgrade can be undone
    #[arg(long = "compatible-with", value_name = "RELEASE", verbatim_doc_comment)]
    #[arg(help_heading = "During an upgrade")]
    pub release: Option<Release>,
}

impl RecoverArgs {
    pub(crate) fn run(&self) -> Result<(), Box<dyn Error>> {
        // Required by clap.
        assert!(self.force_new_cluster, "clap requires the flag");
        let dir = self.dir.path()?;
        match recover::run(&dir, self.intact_part, self.compatible.release, &mut io::stdout()) {
            Err(ToolError::Output(error)) if is_closed_pipe(&error) => Ok(()),
            done => Ok(done?),
        }
    }
}
