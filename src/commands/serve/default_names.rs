//! The name and the data directory of a machine whose settings name none.

use std::path::{Path, PathBuf};

use etcd_projections::machine_key;
use etcd_storage::directory::data_dir::Identity;

/// The default name, and that of the data directory without its extension.
pub(crate) const DEFAULT_NAME: &str = "default";

/// The default data directory of a mirror.
pub(super) const MIRROR_DIR: &str = "mirror.etcd";

/// Returns the default data directory. With the settings of etcd, it has the name of the machine,
/// unless that already lives in this program's default one.
pub(super) fn default_dir(name: Option<&str>) -> PathBuf {
    let own = PathBuf::from(format!("{DEFAULT_NAME}.etcd"));
    let identity = std::fs::read(own.join("node.json")).ok();
    let identity = identity.and_then(|text| serde_json::from_slice::<Identity>(&text).ok());
    let name = name.filter(|name| identity.is_none_or(|known| *known.name != **name));
    name.map_or(own, |name| format!("{name}.etcd").into())
}

/// The names of directories that are the same on each computer: the default one, and that of the
/// package.
const COMMON_NAMES: [&str; 2] = ["default", "etcd"];

/// Returns the default name of a machine. If it is started with the list of its cluster, the name
/// must be unique there, and `host` is the name of the computer.
pub(super) fn default_name(dir: &Path, host: Option<String>, is_mirror: bool) -> String {
    let name = name_of(dir);
    let is_common = COMMON_NAMES.contains(&&*name) || (is_mirror && dir == Path::new(MIRROR_DIR));
    let is_usable = |host: &String| is_common && machine_key(host).is_some();
    host.filter(is_usable).unwrap_or(name)
}

/// Returns the name of a directory: `node1` for `nodes/node1`, `default` for `default.etcd`.
fn name_of(dir: &Path) -> String {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let name = dir.file_name().map(|name| name.to_string_lossy().into_owned());
    let name = name.unwrap_or_else(|| "default".to_owned());
    name.strip_suffix(".etcd").filter(|name| !name.is_empty()).unwrap_or(&name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_comes_from_the_directory() {
        for (dir, name) in
            [("nodes/node1", "node1"), ("default.etcd", "default"), (".etcd", ".etcd")]
        {
            assert_eq!(name_of(Path::new(dir)), name);
        }
    }

    /// Otherwise machines with the same command line on several computers would have one name.
    #[test]
    fn machine_of_a_cluster_is_not_named_after_a_common_directory() {
        let name = |dir: &str, host: Option<&str>| {
            default_name(Path::new(dir), host.map(str::to_owned), true)
        };
        assert_eq!(name("default.etcd", None), "default");
        assert_eq!(name("default.etcd", Some("db1.example")), "db1.example");
        assert_eq!(name("/var/lib/etcd", Some("db1")), "db1");
        assert_eq!(name("mirror.etcd", Some("db1")), "db1");
        assert_eq!(name("nodes/node1", Some("db1")), "node1");
        assert_eq!(name("default.etcd", Some("")), "default");
    }
}
