"""The tests of the storage layer of Kubernetes 1.37, unchanged.

They embed etcd. The module in server/ takes its place, and starts this program instead.
"""

import re
from pathlib import Path

from support import go_tests, install
from support.report import Report
from support.settings import PROGRAM, selected

TIME_LIMIT_S = 3600
PACKAGE_LIMIT_S = 900
HERE = Path(__file__).parent
PACKAGES = {"etcd3": "etcd3", "cacher": "cacher", "factory": "storagebackend/factory"}
RESULT = re.compile(r"^--- (PASS|FAIL): (\w+) ", re.MULTILINE)


def run(report: Report) -> None:
    go_tests.require_namespaces()
    sources = [(HERE / name).read_text() for name in ("go.sum", "server/embed/embed.go")]
    for package in selected(list(PACKAGES)):
        directory = install.once(f"kubernetes-{package}", build, PACKAGES[package], *sources)
        program, env = directory / f"{package}.test", {"PROGRAM": PROGRAM}
        succeeded, output = go_tests.run(package, [program], PACKAGE_LIMIT_S, env=env)
        results = RESULT.findall(output)
        for result, test in results:
            report.add(f"{package}.{test}", result == "PASS", f"see {package}.log")
        if not succeeded and all(result == "PASS" for result, _ in results):
            report.add(package, False, output)


def build(directory: Path, path: str, *_sources: str) -> None:
    package = f"k8s.io/apiserver/pkg/storage/{path}"
    go_tests.build(HERE, ["test", "-c", "-vet=off"], directory, package)
