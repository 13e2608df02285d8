//! The cache of the checks, `tests/support/cache.sh`: it is bounded, may be missing, and has no half entries.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// Runs a script with a cache of 3 MiB in `home`. Returns its output if it succeeds.
fn run(home: &Path, script: &str) -> Option<String> {
    let mut bash = Command::new("bash");
    bash.arg("-euc").arg(format!("source tests/support/cache.sh; {script}"));
    bash.env("XDG_CACHE_HOME", home.join("cache")).env("MAX_CACHE_MIB", "3");
    bash.env("CARGO_TARGET_DIR", home.join("target")).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = bash.output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

#[test]
#[ignore = "tools: needs flock and the GNU tools"]
fn entry_is_filled_again_after_a_failure_and_then_kept() {
    let home = TempDir::new().unwrap();
    let failing = "fill() { touch half; false; touch rest; }; folder=$(cached tool fill)";
    assert_eq!(run(home.path(), failing), None);

    for file in ["first", "second"] {
        let listed = run(home.path(), &format!(r#"ls "$(cached tool touch {file})""#));
        assert_eq!(listed.unwrap(), "first\ninstalled\n");
    }
}

#[test]
#[ignore = "tools: needs flock and the GNU tools"]
fn entries_that_were_not_used_for_the_longest_time_are_deleted() {
    let home = TempDir::new().unwrap();
    let script = r#"
        fill() { head -c 700K /dev/urandom >file; }
        for days in 1 2 3; do touch -d "$days days ago" "$(cached "$days-days" fill)"; done
        cached 3-days fill
        cached new fill"#;
    run(home.path(), script).unwrap();

    let entries = ["1-days", "2-days", "3-days", "new"];
    let exist = entries.map(|name| home.path().join("cache/etcd-first").join(name).exists());
    assert_eq!(exist, [true, false, true, true]);
}

#[test]
#[ignore = "tools: needs flock and the GNU tools"]
fn target_directory_replaces_a_cache_that_cannot_be_written() {
    let home = TempDir::new().unwrap();
    fs::write(home.path().join("cache"), "a file, not a folder").unwrap();
    run(home.path(), "cached tool touch file").unwrap();
    assert!(home.path().join("target/cache/tool/file").exists());
}

#[test]
#[ignore = "tools: needs flock and the GNU tools"]
fn only_crates_of_the_registry_outlast_a_target_directory() {
    let home = TempDir::new().unwrap();
    let script = r#"
        mkdir -p "$target"/debug/build/{serde/00000000000000aa,etcd/00000000000000bb}/out
        touch "$target"/debug/build/{serde/00000000000000aa,etcd/00000000000000bb}/out/lib.rlib
        save_dependencies build "$target" <<END
{"package_id":"registry+serde","filenames":["debug/build/serde/00000000000000aa/out/lib.rlib"]}
{"package_id":"path+etcd","filenames":["debug/build/etcd/00000000000000bb/out/lib.rlib"]}
END
        rm -r "$target"
        restore_dependencies build "$target"
        cd "$target"
        find debug -type f"#;
    let kept = "debug/build/serde/00000000000000aa/out/lib.rlib\n";
    assert_eq!(run(home.path(), script).unwrap(), kept);
}
