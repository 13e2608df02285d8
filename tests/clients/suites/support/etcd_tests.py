"""Builds and runs a package of the tests that etcd 3.7 runs against its own program.

Their ports are fixed, so each test has a network namespace of its own, with only loopback.
"""

import os
import re
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from pathlib import Path

from . import go_tests, install
from .report import Report
from .settings import PROGRAM, SUITES, selected

# It has the Go module of all packages, and the script that stands for etcd.
COMMON = SUITES / "common"
MODULE = "go.etcd.io/etcd/tests/v3"
TOOLS = "etcdctl", "etcdutl"
# Most of their time is waiting.
AT_ONCE = 3


def run(report: Report, package: str, limit_s: int, left_out: Sequence[str] = ()) -> None:
    """Runs each test whose name matches none of the patterns in `left_out`."""
    go_tests.require_namespaces()
    sums = (COMMON / "go.sum").read_text()
    tools = install.once("etcd-tools", build_tools, sums)
    program = install.once(f"etcd-{package}", build_tests, package, sums) / f"{package}.test"
    os.mkdir("bin")
    os.symlink(COMMON / "etcd", "bin/etcd")
    os.symlink(PROGRAM, "bin/program")
    for tool in TOOLS:
        os.symlink(tools / tool, f"bin/{tool}")
    os.symlink(tools / "fixtures", "fixtures")

    listed = subprocess.check_output([program, "-test.list", "^Test"], text=True, cwd="bin").split()
    tests = [it for it in selected(listed) if not any(fnmatchcase(it, out) for out in left_out)]
    with ThreadPoolExecutor(AT_ONCE) as pool:
        results = pool.map(lambda test: run_test(program, test, limit_s), tests)
        for test, (passed, output) in zip(tests, results, strict=True):
            if not re.search(f"^--- SKIP: {test} ", output, re.MULTILINE):
                report.add(test, passed, output)


def run_test(program: Path, test: str, limit_s: int) -> tuple[bool, str]:
    """Runs a test in a directory of its own, since some leave sockets or data there."""
    os.mkdir(test)
    arguments = "-test.run", f"^{test}$", "-bin-dir", str(Path("bin").absolute())
    return go_tests.run(test, [program, *arguments], limit_s, cwd=test)


def build_tests(directory: Path, package: str, _sums: str) -> None:
    verb = ["test", "-c", "-vet=off", "-tags=e2e"]
    go_tests.build(COMMON, verb, directory, f"{MODULE}/{package}")


def build_tools(directory: Path, _sums: str) -> None:
    go_tests.build(COMMON, ["build"], directory, *(f"go.etcd.io/etcd/{it}/v3" for it in TOOLS))
    source = install.fetch("go", "list", "-m", "-f", "{{.Dir}}", MODULE, cwd=COMMON)
    os.symlink(Path(source.strip()) / "fixtures", directory / "fixtures")
