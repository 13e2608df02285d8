"""The end-to-end tests of etcd 3.4 for etcdctl v3 and the JSON gateway.

Each test is in passing.txt or in known-failures.txt. All of them use loopback addresses only,
unlike some other tests of the same package.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

from support import install, processes
from support.loopback import free_port
from support.report import read_list
from support.settings import PROGRAM, selected

TIME_LIMIT_S = 2400
HERE = Path(__file__).parent
TESTS = "^Test(CtlV3|V3Curl)"
# Five ports for each of three machines, and for the destination of make-mirror.
PORTS = 20
BASE_PORT = """package e2e
import ("os"; "strconv")
var etcdProcessBasePort, _ = strconv.Atoi(os.Getenv("BASE_PORT"))
"""


def run(report):
    install.require("curl")
    os.makedirs("tests/e2e")
    os.makedirs("integration")
    os.makedirs("bin")
    os.symlink(install.etcdctl(), "bin/etcdctl")
    os.symlink(HERE / "etcd", "bin/etcd")
    directory = install.once("etcd-e2e", build, "3.4.23", "1.19", BASE_PORT)
    os.symlink(directory / "fixtures", "integration/fixtures")

    program = directory / "e2e.test"
    tests = subprocess.check_output([program, "-test.list", TESTS], text=True).split()
    passing = set(read_list(HERE / "passing.txt"))
    mismatch = passing ^ (set(tests) - report.known)
    assert not mismatch, f"tests must exist, and be in exactly one list: {sorted(mismatch)}"
    for test in selected(tests):
        report.add(test, *run_test(program, test))


def run_test(program, test):
    """Runs a test in a process of its own, since a failed one leaves its machines running."""
    os.mkdir("data")
    env = {
        "PROGRAM": PROGRAM,
        "BASE_PORT": free_port(PORTS),
        "MACHINE_LOG": os.path.abspath(f"{test}.machines.log"),
        "TMPDIR": os.path.abspath("data"),
    }
    command = [program, "-test.v", "-test.run", f"^{test}$"]
    passed, output = processes.complete(test, command, 60, env=env, cwd="tests/e2e")
    processes.kill_descendants()
    shutil.rmtree("data")
    return passed and f"--- PASS: {test} " in output, output


def build(directory, version, go, base_port):
    """Builds from Debian's source packages. Keeps only the test program and its certificates."""
    root, package = Path("debian").absolute(), "golang-etcd-server-dev"
    toolchain = f"golang-{go}-go", f"golang-{go}-src"
    install.debian(root, f"{package}={version}*", *toolchain, *libraries(package))
    source = root / "usr/share/gocode/src/go.etcd.io/etcd"
    tests = source / "tests/e2e"
    # The ports are constants. The tests read them from the environment instead.
    (tests / "base_port_test.go").write_text(base_port)
    install.replace(tests / "cluster_test.go", "const etcdProcessBasePort = 20000", "")
    install.replace(tests / "ctl_v3_make_mirror_test.go", "= 10000", "= etcdProcessBasePort + 15")
    env = {
        "GOROOT": root / f"usr/lib/go-{go}",
        "GOPATH": root / "usr/share/gocode",
        "GOCACHE": root / "cache",
        "GO111MODULE": "off",
        "CGO_ENABLED": "0",
    }
    command = [env["GOROOT"] / "bin/go", "test", "-c", "-vet=off", "-o", directory / "e2e.test"]
    install.build(*command, env=env, cwd=tests)
    shutil.copytree(source / "integration/fixtures", directory / "fixtures")


def libraries(package):
    """Returns the Go libraries that a package depends on, directly or not."""
    nothing_installed = "-oDir::State::status=/dev/null"
    flags = "--simulate", "--no-install-recommends", nothing_installed, "-oDir::Cache::pkgcache="
    plan = install.apt("apt-get", "install", *flags, package)
    return set(re.findall(r"^Inst (golang-\S+-dev) ", plan, re.MULTILINE)) - {package}
