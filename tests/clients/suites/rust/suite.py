"""The integration tests of the crate etcd-client, each against a new machine."""

import json
import shutil
import subprocess
from pathlib import Path

from support import install, processes
from support.cluster import Cluster
from support.settings import selected

TIME_LIMIT_S = 1800
VERSION = "0.21.0"
TARGETS = "client", "namespace"


def run(report):
    directory = install.once("etcd-client", build, VERSION, TARGETS)
    for program in (directory / target for target in TARGETS):
        # The crate ignores its tests of RangeStream and MemberAdd.
        tests = list_tests(program) - list_tests(program, "--ignored")
        assert tests, f"{program.name} has no tests"
        for test in selected(sorted(tests)):
            cluster = Cluster(size=1, name=f"{test}-")
            # The crate's CI creates this user.
            cluster.call("auth/user/add", name="root", password="rootpwd")
            cluster.call("auth/user/grant", user="root", role="root")
            env = {"ENDPOINT": cluster.machines[0].address}
            report.add(test, *processes.complete(test, [program, "--exact", test], 60, env=env))
            processes.kill_descendants()


def list_tests(program, *flags):
    lines = subprocess.check_output([program, "--list", "--format=terse", *flags], text=True)
    return {line.removesuffix(": test") for line in lines.splitlines()}


def build(directory, version, targets):
    """Builds outside the workspace, with the crate's Cargo.lock. Keeps only the test programs."""
    protoc = Path("protoc").absolute()
    install.debian(protoc, "protobuf-compiler", "libprotoc32", "libprotobuf32", "libprotobuf-dev")
    shutil.copytree(download(version), "crate")
    install.fetch("cargo", "fetch", "--locked", cwd="crate")
    # The address is a constant. The tests read it from the environment instead.
    endpoint = 'std::env::var("ENDPOINT").unwrap()'
    install.replace(Path("crate/tests/testing.rs"), "[DEFAULT_TEST_ENDPOINT]", f"[{endpoint}]")
    install.replace(Path("crate/tests/client.rs"), "(DEFAULT_TEST_ENDPOINT)", f"({endpoint})")
    env = {
        "PROTOC": protoc / "usr/bin/protoc",
        "LD_LIBRARY_PATH": install.library_path(protoc),
        "CARGO_TARGET_DIR": "target",
        "CARGO_PROFILE_DEV_DEBUG": "false",
        "CARGO_INCREMENTAL": "0",
        "RUSTFLAGS": "--cap-lints=allow",
    }
    command = ["cargo", "build", "--quiet", "--locked", "--message-format=json-render-diagnostics"]
    command += [f"--test={target}" for target in targets]
    for message in map(json.loads, install.build(*command, env=env, cwd="crate").splitlines()):
        if message.get("executable"):
            shutil.copy(message["executable"], directory / message["target"]["name"])


def download(version):
    """Returns the source of the crate, which Cargo fetches as a dependency of an empty package."""
    install.fetch("cargo", "new", "--vcs=none", "empty")
    install.fetch("cargo", "add", f"etcd-client@={version}", cwd="empty")
    metadata = json.loads(install.fetch("cargo", "metadata", "--format-version=1", cwd="empty"))
    crate = next(package for package in metadata["packages"] if package["name"] == "etcd-client")
    return Path(crate["manifest_path"]).parent
