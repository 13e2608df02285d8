"""The robustness checks of etcd 3.7, unchanged: linearizability, watches, serializable reads, hashes.

Each of its five kinds of traffic meets each of ten faults, on three members. A scenario has a name
such as EtcdPut-KillLeader. One more test, ChecksCanFail, shows that each check finds a defect.
"""

import os
import shutil
import subprocess
from pathlib import Path

from support import go_tests, install
from support.report import Report
from support.settings import KEEP, PROGRAM, selected

TIME_LIMIT_S = 5400
TEST_LIMIT_S = 600
HERE = Path(__file__).parent


def run(report: Report) -> None:
    go_tests.require_namespaces()
    sources = [path.read_text() for path in (HERE / "go.sum", *sorted(HERE.glob("*.go")))]
    program = install.once("etcd-robustness", build, *sources) / "robustness.test"

    tests = {"ChecksCanFail": ["-test.run=^TestChecksCanFail$"]}
    for scenario in sorted(subprocess.check_output([program, "-list"], text=True).split()):
        tests[scenario] = ["-test.run=^TestScenario$", f"-scenario={scenario}"]
    for test in selected(tests):
        os.mkdir(test)
        succeeded, output = go_tests.run(
            test, [program, *tests[test]], TEST_LIMIT_S, env={"PROGRAM": PROGRAM}, cwd=test
        )
        # The program also succeeds if no test has that name.
        report.add(test, succeeded and "\n--- PASS: " in output, output)
        # The members of one run reserve more than 200 MiB.
        if test in report.passed and not KEEP:
            shutil.rmtree(test)


def build(directory: Path, *_sources: str) -> None:
    go_tests.build(HERE, ["test", "-c", "-vet=off"], directory, ".")
