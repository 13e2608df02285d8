"""The tests that etcd 3.7 runs against its own program (tests/common), unchanged.

Their ports are fixed, so each test has a network namespace of its own, with only loopback.
"""

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from support import install, processes
from support.report import Report
from support.settings import PROGRAM, selected

TIME_LIMIT_S = 3600
TEST_LIMIT_S = 600
HERE = Path(__file__).parent
MODULE = "go.etcd.io/etcd/tests/v3"
# Most of their time is waiting.
AT_ONCE = 3
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "sh", "-c"]
WITH_LOOPBACK = 'ip link set lo up && "$@"'


def run(report: Report) -> None:
    install.fetch(*ISOLATED, WITH_LOOPBACK, "-", "true")
    directory = install.once("etcd-common", build, (HERE / "go.sum").read_text())
    for name in "bin", "common":
        os.mkdir(name)
    os.symlink(HERE / "etcd", "bin/etcd")
    os.symlink(PROGRAM, "bin/program")
    os.symlink(directory / "etcdctl", "bin/etcdctl")
    os.symlink(directory / "fixtures", "fixtures")

    program = directory / "common.test"
    listed = subprocess.check_output([program, "-test.list", "^Test"], text=True, cwd="common")
    tests = selected(listed.split())
    with ThreadPoolExecutor(AT_ONCE) as pool:
        results = pool.map(lambda test: run_test(program, test), tests)
        for test, (passed, output) in zip(tests, results, strict=True):
            if not re.search(f"^--- SKIP: {test} ", output, re.MULTILINE):
                report.add(test, passed, output)


def run_test(program: Path, test: str) -> tuple[bool, str]:
    arguments = "-test.v", "-test.run", f"^{test}$", "-bin-dir", Path("bin").absolute()
    command = [*ISOLATED, WITH_LOOPBACK, "-", program, *arguments]
    return processes.complete(test, command, TEST_LIMIT_S, cwd="common")


def build(directory: Path, _sums: str) -> None:
    """Builds without optimisations and debug information, which takes much less time."""
    install.fetch("go", "mod", "download", cwd=HERE)
    env, flags = {"CGO_ENABLED": "0"}, ["-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]
    tests = "test", "-c", "-vet=off", "-tags=e2e", "-o", directory / "common.test"
    install.build("go", *tests, *flags, f"{MODULE}/common", env=env, cwd=HERE)
    etcdctl = "build", "-buildvcs=false", "-o", directory / "etcdctl"
    install.build("go", *etcdctl, *flags, "go.etcd.io/etcd/etcdctl/v3", env=env, cwd=HERE)
    source = install.build("go", "list", "-m", "-f", "{{.Dir}}", MODULE, env=env, cwd=HERE)
    os.symlink(Path(source.strip()) / "fixtures", directory / "fixtures")
