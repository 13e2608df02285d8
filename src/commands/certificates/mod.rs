//! `etcd cert`: a certificate authority (CA) in a directory, and the certificates that it signs.

pub(crate) mod args;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use etcd_base::tls::issuing::{CertificateAuthority, IssueError};
use etcd_base::tls::{CertError, CertFolder, written};

/// The reason why a certificate command fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    /// The certificate exists already.
    #[error("{0}; use --renew to replace it")]
    Exists(CertError),
    /// The directory cannot be used.
    #[error(transparent)]
    Folder(CertError),
    /// The directory contains no CA.
    #[error("no certificate authority in {dir}; create one with etcd cert init -d {dir}", dir = .0.display())]
    NoAuthority(PathBuf),
    /// The certificate cannot be created.
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// The holder of a certificate.
#[derive(Clone, Debug)]
pub(crate) enum Holder {
    /// A machine.
    Machine {
        /// The machine's name.
        name: String,
        /// The host names and addresses at which it is reached.
        hosts: Vec<String>,
    },
    /// A client.
    Client {
        /// The name of the user.
        user: String,
    },
}

/// Creates a CA in a directory.
///
/// # Errors
///
/// If there is one already, or it cannot be written.
pub(crate) fn init(folder: &CertFolder, out: &mut dyn Write) -> Result<(), CertificateError> {
    folder.create_authority().map_err(CertificateError::Folder)?;
    let (certificate, key) = folder.authority_paths();
    writeln!(out, "{}  CA certificate: machines and clients need it", certificate.display())?;
    writeln!(out, "{}  CA private key: keep it secret", key.display())?;
    Ok(())
}

/// Signs a certificate with the CA of a directory. Replaces an existing one only if `renew` is set.
///
/// # Errors
///
/// If there is no CA, or one of the files exists and `renew` is not set.
pub(crate) fn issue(
    folder: &CertFolder,
    holder: &Holder,
    life: Duration,
    renew: bool,
    out: &mut dyn Write,
) -> Result<(), CertificateError> {
    CertFolder::validate_name(holder.name()).map_err(CertificateError::Folder)?;
    let authority = authority(folder)?;
    if !renew {
        folder.refuse_overwriting(holder.name()).map_err(CertificateError::Exists)?;
    }
    let minted = match holder {
        Holder::Machine { name, hosts } => authority.machine(name, hosts, life)?,
        Holder::Client { user } => authority.client(user, life)?,
    };
    folder.issue(holder.name(), &minted).map_err(CertificateError::Folder)?;
    print_issued(folder, holder, life, out)?;
    Ok(())
}

/// Revokes a certificate that the CA of a directory has signed.
///
/// # Errors
///
/// If there is no CA, or no such certificate.
pub(crate) fn revoke(
    folder: &CertFolder,
    name: &str,
    out: &mut dyn Write,
) -> Result<(), CertificateError> {
    CertFolder::validate_name(name).map_err(CertificateError::Folder)?;
    let list = folder.revoke(&authority(folder)?, name).map_err(CertificateError::Folder)?;
    let list = list.display();
    writeln!(out, "{list}  revocation list, with {name}")?;
    writeln!(out, "machines read it with --client-crl {list} --server-crl {list}")?;
    Ok(())
}

fn authority(folder: &CertFolder) -> Result<CertificateAuthority, CertificateError> {
    let authority = folder.authority().map_err(CertificateError::Folder)?;
    authority.ok_or_else(|| CertificateError::NoAuthority(folder.path().to_owned()))
}

/// Prints what was created, and how to use it.
fn print_issued(
    folder: &CertFolder,
    holder: &Holder,
    life: Duration,
    out: &mut dyn Write,
) -> io::Result<()> {
    let until = written(SystemTime::now() + life);
    let ((ca, _), (certificate, key)) = (folder.authority_paths(), folder.paths(holder.name()));
    let [ca, certificate, key] = [&ca, &certificate, &key].map(|path| path.display());
    match holder {
        Holder::Machine { name, hosts } => {
            let hosts = hosts.join(", ");
            writeln!(
                out,
                "{certificate}  certificate of machine {name} at {hosts}, valid until {until}"
            )?;
            writeln!(out, "{key}  private key")?;
            writeln!(out, "start the machine:")?;
            writeln!(out, "  etcd -n {name} --server-cert {certificate} --server-key {key} \\")?;
            writeln!(out, "    --client-cert {certificate} --client-key {key} \\")?;
            writeln!(out, "    --server-ca-file {ca} --client-ca-file {ca}")
        }
        Holder::Client { user } => {
            writeln!(out, "{certificate}  certificate of user {user}, valid until {until}")?;
            writeln!(out, "{key}  private key")?;
            writeln!(out, "send a request:")?;
            // For curl, a colon in the name of a certificate begins its password.
            let certificate = shell_word(&certificate.to_string().replace(':', "\\:"));
            let [ca, key] = [ca, key].map(|path| shell_word(&path.to_string()));
            writeln!(
                out,
                "  curl --cacert {ca} --cert {certificate} --key {key} https://…/v1/keys/"
            )
        }
    }
}

/// Quotes a text if a shell would not take it as one word.
pub(super) fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|it| it.is_alphanumeric() || "-_.@+/:".contains(it));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

impl Holder {
    fn name(&self) -> &str {
        match self {
            Self::Machine { name, .. } => name,
            Self::Client { user } => user,
        }
    }
}
