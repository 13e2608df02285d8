"""The tests that etcd 3.7 runs against its own program (tests/common), unchanged.

Their ports are fixed, so each test has a network namespace of its own, with only loopback.
"""

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from support import go_tests, install
from support.report import Report
from support.settings import PROGRAM, selected

TIME_LIMIT_S = 3600
TEST_LIMIT_S = 600
HERE = Path(__file__).parent
MODULE = "go.etcd.io/etcd/tests/v3"
# Most of their time is waiting.
AT_ONCE = 3


def run(report: Report) -> None:
    go_tests.require_namespaces()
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
    arguments = "-test.run", f"^{test}$", "-bin-dir", str(Path("bin").absolute())
    return go_tests.run(test, [program, *arguments], TEST_LIMIT_S, cwd="common")


def build(directory: Path, _sums: str) -> None:
    go_tests.build(HERE, ["test", "-c", "-vet=off", "-tags=e2e"], directory, f"{MODULE}/common")
    go_tests.build(HERE, ["build"], directory, "go.etcd.io/etcd/etcdctl/v3")
    source = install.fetch("go", "list", "-m", "-f", "{{.Dir}}", MODULE, cwd=HERE)
    os.symlink(Path(source.strip()) / "fixtures", directory / "fixtures")
