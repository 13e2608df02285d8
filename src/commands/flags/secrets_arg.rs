//! The flag `--show-secrets` of the commands that decode values.

use clap::Args;
use etcd_base::decode::Secrets;

use crate::log::OutputStyle;

/// Whether Secrets are masked.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct SecretsArg {
    /// Do not mask the data of Kubernetes Secrets
    #[arg(long)]
    show_secrets: bool,
}

impl SecretsArg {
    pub(crate) fn choice(self) -> Secrets {
        if self.show_secrets { Secrets::Shown } else { Secrets::Masked }
    }

    /// Returns a style with this choice.
    pub(crate) fn apply(self, style: OutputStyle) -> OutputStyle {
        OutputStyle { secrets: self.choice(), ..style }
    }
}
