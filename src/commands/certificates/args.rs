//! The arguments of `etcd cert`.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use etcd_base::tls::CertFolder;

use super::{CertificateError, Holder};
use crate::certificates;
use crate::flags::values::{parse_name, parse_own_host};
use crate::shared::output::is_closed_pipe;

#[derive(Debug, Subcommand)]
#[command(after_help = "Set up TLS for a machine and a client:\n  \
    etcd cert init\n  \
    etcd cert machine node1 --host 127.0.0.1,localhost\n  \
    etcd cert client alice")]
pub(crate) enum CertCommand {
    /// Create a certificate authority (CA)
    Init {
        #[command(flatten)]
        dir: DirArg,
    },
    /// Create the certificate of a machine, for both of its ports
    Machine {
        /// Name of the machine, as in -n
        #[arg(value_name = "NAME", value_parser = parse_name)]
        name: String,
        /// Names and addresses by which others reach the machine
        #[arg(long = "host", value_name = "HOST,...", required = true, value_delimiter = ',',
              value_parser = parse_own_host)]
        hosts: Vec<String>,
        #[command(flatten)]
        issued: IssuedArgs,
    },
    /// Create the certificate of a client
    Client {
        /// Name of the user
        #[arg(value_name = "USER", value_parser = parse_name)]
        user: String,
        #[command(flatten)]
        issued: IssuedArgs,
    },
    /// Revoke the certificate of a machine or a client
    Revoke {
        /// Name of the machine or the user
        #[arg(value_name = "NAME", value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        dir: DirArg,
    },
}

#[derive(Debug, Args)]
pub(crate) struct DirArg {
    /// Directory of the certificate authority
    #[arg(short = 'd', long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct IssuedArgs {
    #[command(flatten)]
    dir: DirArg,
    /// Expire after this many days
    #[arg(long, value_name = "N", default_value_t = 365,
          value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Replace an existing certificate
    #[arg(long)]
    renew: bool,
}

impl CertCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let out = &mut io::stdout().lock();
        let done = match self {
            Self::Init { dir } => certificates::init(&CertFolder::new(dir.dir), out),
            Self::Machine { name, hosts, issued } => {
                issued.issue(&Holder::Machine { name, hosts }, out)
            }
            Self::Revoke { name, dir } => {
                certificates::revoke(&CertFolder::new(dir.dir), &name, out)
            }
            Self::Client { user, issued } => issued.issue(&Holder::Client { user }, out),
        };
        match done {
            Err(CertificateError::Output(error)) if is_closed_pipe(&error) => Ok(()),
            done => Ok(done?),
        }
    }
}

impl IssuedArgs {
    fn issue(&self, holder: &Holder, out: &mut dyn io::Write) -> Result<(), CertificateError> {
        let life = Duration::from_hours(24 * u64::from(self.days));
        let folder = CertFolder::new(self.dir.dir.clone());
        certificates::issue(&folder, holder, life, self.renew, out)
    }
}
