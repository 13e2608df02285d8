//! The admin socket in the data directory, for its owner.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use etcd_base::util::task;
use etcd_machine::operations::Node;
use etcd_storage::directory::data_dir::admin_socket_path;
use tokio::net::UnixListener;

use crate::api::serve_admin_socket;

/// The admin socket. Dropping it removes the file.
pub(super) struct AdminSocket(PathBuf);

impl AdminSocket {
    /// Serves the admin socket. The process must hold the lock of the directory. If the socket
    /// cannot be created, the machine runs without it.
    pub(super) fn open(dir: &Path, node: Node) -> Option<Self> {
        let path = admin_socket_path(dir);
        match listen(&path) {
            Ok(listener) => {
                tracing::info!("admin socket: {}", path.display());
                task::spawn(serve_admin_socket(listener, node));
                Some(Self(path))
            }
            Err(error) => {
                let path = path.display();
                tracing::warn!("cannot open admin socket {path}: {error}");
                None
            }
        }
    }
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    // The previous process may have been killed.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

impl Drop for AdminSocket {
    fn drop(&mut self) {
        // Otherwise the next start removes it.
        let _removed = fs::remove_file(&self.0);
    }
}
