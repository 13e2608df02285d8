//! Encrypted backups: each file is in the age format, and keeps its name.
//!
//! A machine has only the *recipient*, which is the public key. A series names it in the file `recipient`.
//! Reading needs the *identity*, which is the private key.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Write as _};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, iter};

use age::secrecy::ExposeSecret as _;
use age::{Decryptor, Encryptor, pq, x25519};
use etcd_base::util::files::if_found;
use etcd_log::{DurableFile, IoError, write_durably};

use super::BackupError;
use super::drafts::Drafts;

/// How an encrypted file begins.
const MAGIC: [u8; 14] = *b"age-encryption";

/// The file in the data directory of a machine that was last started with a recipient.
const OF_MACHINE: &str = "backup-recipient";

/// A public key.
#[derive(Clone)]
pub struct Recipient {
    text: String,
    key: Arc<dyn age::Recipient + Send + Sync>,
}

/// Why a text is not a public key. It does not repeat the text, which may be a private one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a public key of age, which begins with age1; etcd backup keygen makes one")]
pub struct InvalidRecipient;

impl Recipient {
    fn new(key: impl age::Recipient + fmt::Display + Send + Sync + 'static) -> Self {
        Self { text: key.to_string(), key: Arc::new(key) }
    }

    /// Returns the recipient with which a machine was last started, if it had one.
    ///
    /// # Errors
    ///
    /// If its file is unreadable or damaged. A backup must then not be written in plain text.
    pub fn recorded(data_dir: &Path) -> Result<Option<Self>, IoError> {
        let path = data_dir.join(OF_MACHINE);
        let read = fs::read_to_string(&path).and_then(|it| it.parse().map_err(io::Error::other));
        if_found(read).map_err(IoError::at("read the public key for backups from", &path))
    }

    /// Records the recipient of a start, or that it has none.
    pub fn record(recipient: Option<&Self>, data_dir: &Path) -> Result<(), IoError> {
        let path = data_dir.join(OF_MACHINE);
        match recipient {
            Some(recipient) => write_durably(&path, |mut file| writeln!(file, "{recipient}")),
            None => {
                if_found(fs::remove_file(&path)).map(drop).map_err(IoError::at("remove", &path))
            }
        }
    }

    fn encrypt(&self, plain: &Path, encrypted: &File) -> io::Result<()> {
        let encryptor =
            Encryptor::with_recipients(iter::once(&*self.key as _)).map_err(io::Error::other)?;
        let mut out = encryptor.wrap_output(encrypted)?;
        io::copy(&mut File::open(plain)?, &mut out)?;
        out.finish().map(drop)
    }
}

/// Passes a file to `store`; if there is a recipient, an encrypted copy in `drafts`.
pub(super) fn encrypted(
    recipient: Option<&Recipient>,
    file: &Path,
    drafts: &Drafts,
    store: impl FnOnce(&Path) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let Some(recipient) = recipient else { return store(file) };
    let draft = drafts.create()?;
    recipient.encrypt(file, &draft.file).map_err(IoError::at("encrypt", file))?;
    store(&draft)
}

/// Returns whether a file begins like an encrypted one.
pub(super) fn is_encrypted(path: &Path) -> bool {
    let mut start = [0; MAGIC.len()];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == MAGIC
}

impl FromStr for Recipient {
    type Err = InvalidRecipient;

    fn from_str(text: &str) -> Result<Self, InvalidRecipient> {
        #[expect(deprecated, reason = "most keys that operators have are not post-quantum")]
        let classic = text.trim().parse::<x25519::Recipient>().map(Self::new).ok();
        classic
            .or_else(|| text.trim().parse::<pq::Recipient>().map(Self::new).ok())
            .ok_or(InvalidRecipient)
    }
}

impl PartialEq for Recipient {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A private key.
#[derive(Clone)]
struct Identity {
    recipient: Recipient,
    key: Arc<dyn age::Identity + Send + Sync>,
}

impl Identity {
    fn parse(line: &str) -> Option<Self> {
        if let Ok(key) = line.parse::<x25519::Identity>() {
            return Some(Self { recipient: Recipient::new(key.to_public()), key: Arc::new(key) });
        }
        let key = line.parse::<pq::Identity>().ok()?;
        Some(Self { recipient: Recipient::new(key.to_public()), key: Arc::new(key) })
    }
}

/// The private keys that a command was given.
#[derive(Clone, Default)]
pub struct Identities(Vec<Identity>);

impl Identities {
    /// Reads the text of a file with one key on each line, and comments. Returns `None` if it has no key.
    pub fn parse(text: &str) -> Option<Self> {
        let keys: Vec<_> = text.lines().map(str::trim).filter_map(Identity::parse).collect();
        (!keys.is_empty()).then_some(Self(keys))
    }

    /// Writes a new private key to a new file, and returns its public key.
    ///
    /// # Errors
    ///
    /// If the file exists, or cannot be written.
    pub fn generate(path: &Path) -> Result<Recipient, IoError> {
        let key = pq::Identity::generate();
        let recipient = Recipient::new(key.to_public());
        DurableFile::at(path).with_mode(0o600).only_new().write(|mut file| {
            writeln!(file, "# public key: {recipient}\n{}", key.to_string().expose_secret())
        })?;
        Ok(recipient)
    }

    /// Fails unless the private key of a recipient is among them.
    pub(super) fn require(&self, recipient: &Recipient) -> Result<(), BackupError> {
        if self.0.iter().any(|identity| identity.recipient == *recipient) {
            return Ok(());
        }
        Err(BackupError::NoIdentity(recipient.text.chars().take(62).collect()))
    }

    /// Writes the plain contents of a file. If none of the keys opens it, the error is of the kind `Other`.
    pub(super) fn decrypt(&self, encrypted: &Path, mut out: &File) -> io::Result<()> {
        let decryptor = Decryptor::new_buffered(BufReader::new(File::open(encrypted)?));
        let keys = self.0.iter().map(|identity| &*identity.key as _);
        let mut plain = decryptor.and_then(|it| it.decrypt(keys)).map_err(io::Error::other)?;
        io::copy(&mut plain, &mut out).map(drop)
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|identity| &identity.recipient)).finish()
    }
}
