"""The tests of etcd 3.7 for its API, through etcdctl (tests/common), unchanged."""

from support import etcd_tests
from support.report import Report

TIME_LIMIT_S = 3600
TEST_LIMIT_S = 600


def run(report: Report) -> None:
    etcd_tests.run(report, "common", TEST_LIMIT_S)
