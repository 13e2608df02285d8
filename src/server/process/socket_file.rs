//! A Unix socket for clients, at a path that the operator has chosen.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use tokio::net::UnixListener;

use super::error::ServeError;

/// The file of a socket. Dropping it removes the file.
#[derive(Debug)]
pub(super) struct SocketFile(PathBuf);

impl SocketFile {
    /// Listens at a path. It replaces the socket of a process that has ended, and no other file.
    pub(super) fn bind(path: &Path) -> Result<(UnixListener, Self), ServeError> {
        let failed = |source| ServeError::ListenOnSocket { path: path.to_owned(), source };
        let is_abandoned = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket())
            && UnixStream::connect(path).is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused);
        if is_abandoned {
            fs::remove_file(path).map_err(failed)?;
        }
        Ok((UnixListener::bind(path).map_err(failed)?, Self(path.to_owned())))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Otherwise the next start removes it.
        let _removed = fs::remove_file(&self.0);
    }
}
