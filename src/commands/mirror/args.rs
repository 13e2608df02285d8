//! The arguments of `etcd mirror`.

use std::error::Error;

use clap::{Args, Subcommand};

use crate::flags::cluster_arg::ClusterArg;
use crate::keys::CommandStatus;
use crate::keys::args::run;
use crate::mirror;

#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// Show the state of a mirror, its lag and its gaps
    #[command(after_help = "\
The lag is the time for which changes may be missing. The mirror asks for the
revision of its source each second, so up to a second is normal.

Exit status: 9 if the mirror is interrupted or has diverged.")]
    Status(ReportArgs),
    /// Compare all keys of a mirror with its source
    #[command(after_help = "\
The mirror also does this daily. It reads all keys at one revision, with pauses,
which can take minutes. After a difference it stops following for good. With
authentication, only root may run this.

Exit status: 9 if a key differs, or the mirror has diverged before.")]
    Verify(ReportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArg,
}

impl MirrorCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let verifies = matches!(self, Self::Verify(_));
        let (Self::Status(ReportArgs { json, cluster })
        | Self::Verify(ReportArgs { json, cluster })) = self;
        let (mut client, mut is_sound) = (cluster.machines()?, true);
        run(async |out| {
            is_sound = if verifies {
                mirror::verify(&mut client, json, out).await?
            } else {
                mirror::status(&mut client, json, out).await?
            };
            Ok(())
        })?;
        CommandStatus::check(if is_sound { 0 } else { 9 })
    }
}
