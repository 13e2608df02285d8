"""Runs each suite in a temporary working directory, with a time limit, and cleans up after it.

A suite is a file SUITE/suite.py with `run(report)` and `TIME_LIMIT_S`, which includes installing.
"""

import importlib
import os
import shutil
import signal
import sys
import tempfile
import traceback

from . import processes
from .install import Unavailable
from .report import Report
from .settings import KEEP, PROGRAM, SUITES


class TimeLimitExceeded(BaseException):
    """Not an Exception, so that no retry loop catches it."""


def run_suites(names):
    """Returns whether all suites succeeded."""
    if not os.access(PROGRAM, os.X_OK):
        sys.exit(f"cannot run {PROGRAM}: no such program; run `cargo build`, or set ETCD_BIN")
    sys.stdout.reconfigure(line_buffering=True)
    processes.adopt_orphans()
    signal.signal(signal.SIGALRM, raise_time_limit)
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    return all([run_suite(name) for name in names])


def run_suite(name):
    suite = importlib.import_module(f"{name}.suite")
    report = Report(name)
    directory = tempfile.mkdtemp(prefix=f"etcd-{name}-")
    os.chdir(directory)
    signal.alarm(suite.TIME_LIMIT_S)
    try:
        suite.run(report)
    except Unavailable as reason:
        report.skipped = reason
    except (Exception, TimeLimitExceeded):
        report.add(report.current_step, False, traceback.format_exc())
    finally:
        signal.alarm(0)
        processes.kill_descendants()
        os.chdir(SUITES)
    succeeded = report.finish()
    if succeeded and not KEEP:
        shutil.rmtree(directory)
    else:
        print(f"  logs are in {directory}")
    return succeeded


def raise_time_limit(*_):
    raise TimeLimitExceeded
