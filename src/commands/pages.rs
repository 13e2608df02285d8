//! The arguments of `etcd pages`, which writes manual pages and shell completions.

use std::error::Error;
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::{Command, Subcommand};
use clap_complete::Shell;
use etcd_log::IoError;

use crate::shared::output::is_closed_pipe;

#[derive(Debug, Subcommand)]
pub(super) enum PagesCommand {
    /// Write a man page for each command
    #[command(after_help = "Install the man pages for all users:\n  \
                            etcd pages man /usr/local/share/man/man1 && man etcd")]
    Man {
        /// Write the pages to this directory, and create it if needed
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print the completions for a shell
    #[command(after_help = "Install the completions for bash:\n  \
                            etcd pages complete bash > ~/.local/share/bash-completion/completions/etcd")]
    Complete {
        /// Shell
        #[arg(value_name = "SHELL")]
        shell: Shell,
    },
}

impl PagesCommand {
    pub(super) fn run(self, cli: &mut Command) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Man { dir } => {
                fs::create_dir_all(&dir).map_err(IoError::at("create", &dir))?;
                Ok(clap_mangen::generate_to(cli.clone(), &dir)
                    .map_err(IoError::at("write", &dir))?)
            }
            Self::Complete { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, cli, "etcd", &mut script);
                match io::stdout().write_all(&script) {
                    Err(error) if is_closed_pipe(&error) => Ok(()),
                    written => Ok(written?),
                }
            }
        }
    }
}
