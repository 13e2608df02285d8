//! The program installed from a Git repository or an archive, as users install it, and run outside the checkout.

mod release;

use std::env;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::support::pages::blocks;
use crate::support::{Server, build_command, program};

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Creates a repository with the files of this checkout, including changed ones, and returns its
/// URL and its commit. Both are otherwise constant, so that cargo reuses earlier builds.
fn repository(dir: &Path) -> (String, String) {
    let repository = dir.join("etcd.git");
    if repository.exists() {
        fs::remove_dir_all(&repository).unwrap();
    }
    let git = |args: &[&str]| {
        let mut command = Command::new("git");
        command.arg("--git-dir").arg(&repository).args(["--work-tree", env!("CARGO_MANIFEST_DIR")]);
        for role in ["AUTHOR", "COMMITTER"] {
            command.env(format!("GIT_{role}_NAME"), "test");
            command.env(format!("GIT_{role}_EMAIL"), "test@localhost");
            command.env(format!("GIT_{role}_DATE"), "2013-07-11T20:31:07Z");
        }
        run(command.args(args))
    };
    git(&["init", "--quiet"]);
    git(&["add", "--all"]);
    git(&["-c", "commit.gpgsign=false", "commit", "--quiet", "--no-verify", "--message=test"]);
    (format!("file://{}", repository.display()), git(&["rev-parse", "HEAD"]))
}

/// Removes what cargo has built from another commit, which it would take for unchanged. `built` has
/// the commit of the last build, and then cargo's messages.
fn remove_outdated(built: &Path, commit: &str) {
    let built = fs::read_to_string(built).unwrap_or_default();
    if built.starts_with(commit) {
        return;
    }
    for line in built.lines().skip(1) {
        let message: serde_json::Value = serde_json::from_str(line).unwrap();
        let manifest = message["manifest_path"].as_str().unwrap_or_default();
        if manifest.contains("/git/checkouts/") {
            let built = message["filenames"].as_array().into_iter().flatten();
            built.for_each(|file| drop(fs::remove_file(file.as_str().unwrap())));
        }
    }
}

/// A debug build, which shares the dependencies of the tests.
#[test]
#[ignore = "installation: builds the program a second time"]
fn program_installed_from_git_runs_outside_the_checkout() {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("installing");
    fs::create_dir_all(&root).unwrap();
    let ((url, commit), outside) = (repository(&root), TempDir::new().unwrap());
    let built = root.join("built");
    remove_outdated(&built, &commit);
    let mut cargo = build_command(env!("CARGO"));
    cargo.args(["install", "--message-format=json", "--debug", "--locked", "--git", &url]);
    cargo.arg("--root").arg(outside.path()).current_dir(outside.path());
    // These have other features than in the tests, and are built again.
    for package in ["etcd-log", "etcd-projections", "openraft", "serde_json", "tokio"] {
        cargo.arg(format!("--config=profile.dev.package.{package}.opt-level=0"));
    }
    // The program in the target directory belongs to the other tests.
    cargo.env("CARGO_BUILD_BUILD_DIR", root.ancestors().nth(2).unwrap());
    cargo.env("CARGO_TARGET_DIR", root.join("target"));
    let output = cargo.env("RUSTFLAGS", "--cfg tokio_unstable").output().unwrap();
    fs::write(built, [commit.as_bytes(), &output.stdout].concat()).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let data = outside.path().join("data");
    let data = data.to_str().unwrap();
    let installed = outside.path().join("bin/etcd");
    let mut command = program(&installed, &["-c", "0", "-s", "0", "-d", data]);
    let server = Server::start_command(command.current_dir(outside.path()));
    server.post("/v1/keys/message", &[("value", "Hello world")]);
    let response = server.get("/v1/keys/message");
    assert!(response.body.contains(r#""value":"Hello world""#), "{}", response.body);
    assert!(server.stop("-TERM").0.success());
}

/// Runs a script that must succeed in a directory, and returns its output.
fn shell(dir: &Path, script: &str) -> String {
    run(Command::new("bash").args(["-ec", script]).current_dir(dir))
}

/// Runs the first example of an installed README with the program below a prefix such as `/usr`.
fn assert_first_example(prefix: &Path, readme: &str) {
    let dir = TempDir::new().unwrap();
    let mut command = program(&prefix.join("bin/etcd"), &["-c", "0", "-s", "0"]);
    let server = Server::start_command(command.current_dir(dir.path()));
    let readme = fs::read_to_string(prefix.join(readme)).unwrap();
    let example = blocks(&readme).into_iter().find(|block| block.language == "console").unwrap();
    let commands: Vec<_> =
        example.lines.iter().filter_map(|line| line.strip_prefix("$ ")).collect();
    let printed = shell(prefix, &commands.join("\n").replace("127.0.0.1:4001", &server.url));
    assert_eq!(printed.lines().last(), example.lines.last().copied());
}

#[test]
#[ignore = "installation: needs the GNU tools that make an archive"]
fn archive_of_a_program_runs_the_first_example() {
    let (checkout, outside) = (Path::new(env!("CARGO_MANIFEST_DIR")), TempDir::new().unwrap());
    let outside = outside.path();
    run(Command::new(checkout.join("ops/release.sh")).arg(outside).arg(env!("CARGO_BIN_EXE_etcd")));
    shell(outside, "sha256sum --check SHA256SUMS; tar -xf etcd-*.tar.gz --strip-components 1");
    for file in ["man/man1/etcd-undo.1.gz", "bash-completion/completions/etcd", "doc/etcd/LICENSE"]
    {
        assert!(outside.join("share").join(file).is_file(), "{file}");
    }
    assert_eq!(
        shell(outside, "grep ^okaywal DEPENDENCIES.txt"),
        "okaywal v0.3.1 MIT OR Apache-2.0\n"
    );
    let programs = shell(outside, "grep -ho '^ExecStart=[^ ]*' share/doc/etcd/ops/*.service");
    assert_eq!(programs, "ExecStart=/usr/local/bin/etcd\n".repeat(2));
    let texts = shell(outside, "zcat share/doc/etcd/DEPENDENCY-LICENSES.txt.gz");
    assert!(texts.contains("---- zstd/LICENSE\n") && texts.contains("Mozilla Public License"));
    assert_first_example(outside, "share/doc/etcd/README.md");
}
