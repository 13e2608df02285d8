//! The arguments of `etcd recover`.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use clap::Args;

use crate::log::ToolError;
use crate::recover;
use crate::shared::output::is_closed_pipe;

/// What to recover from.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    dir: DirArg,
    /// Confirm that the other machines are lost, with the
    /// writes that only they have
    #[arg(verbatim_doc_comment)]
    #[arg(long, required = true)]
    force_new_cluster: bool,
    /// Keep a damaged log up to the damage, as in a copy
    /// that was taken under writes; later writes are lost
    #[arg(long, verbatim_doc_comment)]
    intact_part: bool,
}

/// The directory of a machine that need not run.
#[derive(Debug, Args)]
pub(crate) struct DirArg {
    /// Data directory
    #[arg(short = 'd', long = "data-dir", value_name = "DIR", default_value = "default.etcd")]
    pub path: PathBuf,
}

/// The directory of a running machine.
#[derive(Debug, Args)]
pub(crate) struct RunningDirArg {
    /// Data directory
    #[arg(short = 'd', long = "data-dir", value_name = "DIR", default_value = "default.etcd")]
    pub path: PathBuf,
}

impl RecoverArgs {
    pub(crate) fn run(&self) -> Result<(), Box<dyn Error>> {
        // Required by clap.
        assert!(self.force_new_cluster, "clap requires the flag");
        match recover::run(&self.dir.path, self.intact_part, &mut io::stdout()) {
            Err(ToolError::Output(error)) if is_closed_pipe(&error) => Ok(()),
            done => Ok(done?),
        }
    }
}
