//! The files that `ops/release.sh` has written into the directory in `ETCD_RELEASE`, on Linux with x86-64.

use std::path::Path;

use tempfile::TempDir;

use super::{assert_first_example, shell};
use crate::api::transcript::assert_transcript;
use crate::support::require::{Tool, named_by, require};
use crate::support::{Server, program};

static RELEASE: Tool = Tool::new("the step release of .ci/run", || named_by("ETCD_RELEASE"));

/// Runs a script in a new directory, in which `release` leads to those files.
fn unpack(script: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    std::os::unix::fs::symlink(require(&RELEASE), dir.path().join("release")).unwrap();
    shell(dir.path(), script);
    dir
}

#[test]
#[ignore = "release: needs the files of a release"]
fn checksums_cover_all_files() {
    let release = require(&RELEASE);
    let checked = shell(release, "sha256sum --check SHA256SUMS | LC_ALL=C sort");
    let expected = "DEPENDENCIES.txt: OK\n\
        etcd-VERSION-linux-aarch64.tar.gz: OK\netcd-VERSION-linux-x86_64.tar.gz: OK\n\
        etcd-first-mirror_VERSION-1_amd64.deb: OK\netcd-first-mirror_VERSION-1_arm64.deb: OK\n\
        etcd-first_VERSION-1_amd64.deb: OK\netcd-first_VERSION-1_arm64.deb: OK\n";
    assert_eq!(checked.replace(env!("CARGO_PKG_VERSION"), "VERSION"), expected);
}

#[test]
#[ignore = "release: needs the files of a release"]
fn programs_need_nothing_but_glibc_2_17() {
    let dir = unpack("for it in release/*.tar.gz; do tar -xf $it; done");
    let needed = |pattern| format!("readelf -dV etcd-*/bin/etcd | grep -o '{pattern}' | sort -uV");
    assert_eq!(shell(dir.path(), &needed("GLIBC_[0-9.]*")).lines().last(), Some("GLIBC_2.17"));
    let of_glibc = ["libc.so", "libdl.so", "libm.so", "libpthread.so", "librt.so"];
    let libraries = shell(dir.path(), &needed(r"lib[a-z0-9_+-]*\.so"));
    assert!(libraries.lines().all(|it| of_glibc.contains(&it)), "{libraries}");
}

/// The package is installed below a root of its own, so its scripts do not run.
#[test]
#[ignore = "release: needs the files of a release"]
fn package_runs_the_first_example() {
    let root = unpack("dpkg-deb --extract release/etcd-first_*_amd64.deb .");
    shell(root.path(), "ls etc/etcd.toml usr/share/doc/etcd-first/{CHANGELOG.md,DEPENDENCIES.txt}");
    assert_first_example(&root.path().join("usr"), "share/doc/etcd-first/README.md");
}

#[test]
#[ignore = "release: needs the files of a release"]
fn program_for_arm64_matches_the_transcript() {
    let dir = unpack("tar -xf release/*-aarch64.tar.gz --strip-components 1");
    let line = ["-L", "/usr/aarch64-linux-gnu", "bin/etcd", "-c", "0", "-s", "0"];
    let mut emulator = program(Path::new("qemu-aarch64"), &line);
    // Otherwise the program executes itself again, outside the emulator.
    emulator.env("MALLOC_ARENA_MAX", "1").current_dir(dir.path());
    let server = Server::start_command(&mut emulator);
    assert_transcript(&server, 0);
    assert!(server.stop("-TERM").0.success());
}

#[test]
#[ignore = "release: needs the files of a release"]
fn package_of_the_mirror_takes_nothing_from_etcd() {
    let root = unpack("dpkg-deb --raw-extract release/etcd-first-mirror_*_amd64.deb files");
    assert_eq!(shell(root.path(), "find files -type f | sed '/DEBIAN\\|mirror/d'"), "");
    let control = shell(root.path(), "cat files/DEBIAN/*");
    assert!(!control.contains("etcd-server") && !control.contains("etcd.service"), "{control}");
}
