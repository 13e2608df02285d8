//! Detects the data of another etcd in a data directory, which must not be taken for an empty one.
//!
//! ```text
//! conf, log, snapshot/, info, standby_info     etcd 0.x, from 2013 on
//! member/, proxy/                              etcd 2 and 3
//! ```

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The files and directories of etcd 0.x.
const ETCD_0_NAMES: [&str; 5] = ["conf", "log", "snapshot", "info", "standby_info"];

/// The directories of etcd 2 and 3.
const ETCD_2_NAMES: [&str; 2] = ["member", "proxy"];

/// The data of another etcd in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherEtcd {
    /// The versions that write such data.
    version: &'static str,
    /// The files and directories that belong to it.
    pub names: Vec<&'static str>,
}

impl OtherEtcd {
    /// Looks for the data of another etcd in a directory.
    pub fn find(dir: &Path) -> Option<Self> {
        let present = |names: &[&'static str]| {
            names.iter().copied().filter(|name| dir.join(name).exists()).collect()
        };
        if dir.join("member").is_dir() {
            return Some(Self { version: "etcd 2 or 3", names: present(&ETCD_2_NAMES) });
        }
        // These names alone prove nothing: a file `log` may be redirected output, and many programs
        // have a `conf`.
        let is_etcd_0 = is_json(&dir.join("conf"))
            || (dir.join("log").is_file() && dir.join("snapshot").is_dir());
        is_etcd_0.then(|| Self { version: "etcd 0.x", names: present(&ETCD_0_NAMES) })
    }
}

impl fmt::Display for OtherEtcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "data of {} ({})", self.version, self.names.join(", "))
    }
}

/// Returns whether a file starts like a JSON object.
fn is_json(path: &Path) -> bool {
    let mut first = [0];
    path.is_file()
        && File::open(path).is_ok_and(|mut file| file.read_exact(&mut first).is_ok())
        && first == *b"{"
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;

    fn found(files: &[&str], directories: &[&str]) -> Option<String> {
        let dir = TempDir::new().unwrap();
        for name in files {
            fs::write(dir.path().join(name), "{}").unwrap();
        }
        for name in directories {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        OtherEtcd::find(dir.path()).map(|other| other.to_string())
    }

    #[test]
    fn data_of_another_etcd_is_recognised() {
        let first = found(&["conf", "log", "info"], &["snapshot"]);
        assert_eq!(first.as_deref(), Some("data of etcd 0.x (conf, log, snapshot, info)"));
        assert_eq!(found(&["conf"], &[]).as_deref(), Some("data of etcd 0.x (conf)"));
        let later = found(&[], &["member"]);
        assert_eq!(later.as_deref(), Some("data of etcd 2 or 3 (member)"));
        // Redirected output, and directory names that many programs use.
        assert_eq!(found(&["log"], &["conf"]), None);
        assert_eq!(found(&["member"], &["snapshot"]), None);
    }
}
