"""The tests of etcd 3.7 for its program (tests/e2e), unchanged: flags, TLS, members and tools."""

from pathlib import Path

from support import etcd_tests, install
from support.report import Report, read_list

TIME_LIMIT_S = 5400
# A test that waits for a log line of etcd ends only at this limit.
TEST_LIMIT_S = 180


def run(report: Report) -> None:
    install.require("curl")
    etcd_tests.run(report, "e2e", TEST_LIMIT_S, read_list(Path(__file__).parent / "left-out.txt"))
