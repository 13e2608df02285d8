"""The load checks of etcdctl 3.7 on three members: `check perf` and `check datascale`.

Every request must succeed. Their verdicts on speed depend on the machine, so they are only printed.
"""

import re
from pathlib import Path

from support import go_tests, install, processes
from support.cluster import Cluster
from support.report import Report
from support.settings import SUITES, selected

TIME_LIMIT_S = 1800
CHECK_LIMIT_S = 300
MODULE = SUITES / "common"
# A check prints this only if it reaches its end. The exit status also depends on the speed.
COMPLETED = {"perf": "Stddev", "datascale": "PASS: Approximate system memory"}
ERROR = re.compile(r"FAIL: (?!Throughput too low)|Error: ")
FIGURE = re.compile(r"(?:Throughput|Slowest request|Stddev|Approximate system memory).*")


def run(report: Report) -> None:
    etcdctl = install.once("etcdctl", build, (MODULE / "go.sum").read_text()) / "etcdctl"
    cluster = Cluster()
    endpoints = ",".join(f"http://{machine.address}" for machine in cluster.machines)
    for check in selected(COMPLETED):
        command = [etcdctl, "--endpoints", endpoints, "check", check, "--auto-compact", "--auto-defrag"]
        _, output = processes.complete(check, command, CHECK_LIMIT_S)
        for figure in FIGURE.findall(output):
            print(f"  {check}: {figure}")
        report.add(check, COMPLETED[check] in output and not ERROR.search(output), output)


def build(directory: Path, _sums: str) -> None:
    go_tests.build(MODULE, ["build"], directory, "go.etcd.io/etcd/etcdctl/v3")
