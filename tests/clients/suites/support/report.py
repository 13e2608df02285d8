"""Counts the results of a suite, and compares them with its known failures."""

import contextlib
import os
import textwrap

from .settings import SUITES

SHOWN_LINES = 25


def read_list(path):
    """Returns the lines of a file, without comments and empty lines."""
    return [line for line in path.read_text().splitlines() if line and not line.startswith("#")]


class Report:
    def __init__(self, suite):
        known = SUITES / suite / "known-failures.txt"
        self.suite = suite
        self.known = set(read_list(known)) if known.exists() else set()
        self.passed, self.failed = set(), set()
        self.skipped = None
        self.current_step = "setup"

    def add(self, test, passed, output=""):
        (self.passed if passed else self.failed).add(test)
        if passed and test in self.known:
            print(f"  {test} passes: remove it from {self.suite}/known-failures.txt")
        if not passed and test not in self.known:
            print(f"  FAILED {test}")
            print(textwrap.indent("\n".join(output.splitlines()[-SHOWN_LINES:]), "    "))

    @contextlib.contextmanager
    def step(self, name):
        """Counts a step of a scenario. A failure ends the suite, as later steps depend on it."""
        self.current_step = name
        yield
        self.add(name, True)
        self.current_step = "setup"

    def finish(self):
        """Prints the summary, and returns whether the suite succeeded."""
        if self.skipped:
            print(f"{self.suite}: skipped: {self.skipped}")
            return "CI" not in os.environ
        known = len(self.failed & self.known)
        note = f" ({known} known)" if known else ""
        print(f"{self.suite}: {len(self.passed)} passed, {len(self.failed)} failed{note}")
        return bool(self.passed or self.failed) and self.failed <= self.known
