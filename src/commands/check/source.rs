//! Where the settings of an etcd come from: its command line, its files, or its process.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use etcd_base::util::files::paths_in;
use etcd_base::util::text_file;

use super::variables;

/// The database of etcd, in its data directory.
pub(super) const DATABASE: &str = "member/snap/db";

/// The reason why the settings cannot be read. It never has their text, which may be secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceError {
    #[error("cannot read {}", .0.display())]
    File(PathBuf, #[source] io::Error),
    #[error("{}: line {line} is not NAME=VALUE, or has a quote without an end", path.display())]
    Variable { path: PathBuf, line: usize },
    #[error("{} is a manifest of Kubernetes; name the process with --pid", .0.display())]
    Manifest(PathBuf),
    #[error("only Linux shows the settings of a process; name its files or its command line")]
    NotLinux,
    #[error("there is no process {0}")]
    NoProcess(u32),
    #[error("cannot read process {0}: {1}; run this as root, or as the user of that process")]
    Process(u32, io::Error),
    #[error("process {0} runs {1:?}; name the process of etcd itself")]
    OtherProgram(u32, String),
}

/// What an etcd is started with.
#[derive(Debug)]
pub(crate) struct Invocation {
    /// The command line, with the program.
    pub line: Vec<OsString>,
    pub environment: Vec<(OsString, OsString)>,
}

impl Invocation {
    /// Combines a command line, files, and the environment of this process. As with systemd, the variables of a
    /// later file win.
    pub(crate) fn of(mut line: Vec<OsString>, files: &[PathBuf]) -> Result<Self, SourceError> {
        if line.first().is_none_or(|word| word.as_bytes().starts_with(b"-")) {
            line.insert(0, "etcd".into());
        }
        let mut environment: Vec<_> = std::env::vars_os().collect();
        for path in files {
            let text = fs::read(path).and_then(text_file::text);
            let text = text.map_err(|error| SourceError::File(path.clone(), error))?;
            if variables::are_in(&text) {
                let invalid = |line| SourceError::Variable { path: path.clone(), line };
                for (name, value) in variables::parse(&text).map_err(invalid)? {
                    environment.retain(|(earlier, _)| *earlier != *name);
                    environment.push((name.into(), value.into()));
                }
            } else if text.lines().any(|line| line.starts_with("apiVersion:")) {
                return Err(SourceError::Manifest(path.clone()));
            } else {
                line.push([OsStr::new("--config-file="), path.as_ref()].into_iter().collect());
            }
        }
        Ok(Self { line, environment })
    }
}

/// A running etcd on this computer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process(pub(crate) u32);

impl Process {
    /// Returns what it was started with, and changes to its working directory, to which its paths are relative.
    pub(crate) fn enter(self) -> Result<Invocation, SourceError> {
        let failed = |error: io::Error| match error.kind() {
            _ if !cfg!(target_os = "linux") => SourceError::NotLinux,
            io::ErrorKind::NotFound => SourceError::NoProcess(self.0),
            _ => SourceError::Process(self.0, error),
        };
        let line = words(&fs::read(self.path("cmdline")).map_err(failed)?);
        let program = line.first().and_then(|path| Path::new(path).file_name());
        let program = program.unwrap_or_default().to_string_lossy();
        if !program.contains("etcd") {
            return Err(SourceError::OtherProgram(self.0, program.into_owned()));
        }
        let variables = words(&fs::read(self.path("environ")).map_err(failed)?);
        let environment = variables.iter().filter_map(|variable| {
            let mut parts = variable.as_bytes().splitn(2, |byte| *byte == b'=');
            let mut next = || parts.next().map(|part| OsStr::from_bytes(part).to_owned());
            next().zip(next())
        });
        std::env::set_current_dir(self.path("cwd")).map_err(failed)?;
        Ok(Invocation { line, environment: environment.collect() })
    }

    /// Returns a link to the database that it has open.
    pub(super) fn database(self) -> Option<PathBuf> {
        let mut links = paths_in(&self.path("fd")).ok()?.into_iter();
        links.find(|link| fs::read_link(link).is_ok_and(|file| file.ends_with(DATABASE)))
    }

    /// Returns a link to its root directory, which is another one in a container.
    pub(super) fn root(self) -> PathBuf {
        self.path("root")
    }

    fn path(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.0).into()
    }
}

/// Splits words that each end with a zero byte. They may be empty.
fn words(bytes: &[u8]) -> Vec<OsString> {
    let words = bytes.strip_suffix(b"\0").unwrap_or(bytes).split(|byte| *byte == 0);
    words.map(|word| OsStr::from_bytes(word).to_owned()).collect()
}
