"""Builds the Go tests of other projects, and runs them where only loopback exists."""

import os
from pathlib import Path

from . import install, processes

# The program and its children end with the namespace.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "sh", "-c"]
WITH_LOOPBACK = 'ip link set lo up && "$@"'


def require_namespaces() -> None:
    install.fetch(*ISOLATED, WITH_LOOPBACK, "-", "true")


def build(module: Path, verb: list[str], output: Path, *packages: str) -> None:
    """Builds without optimisations and debug information, which takes much less time."""
    flags = ["-buildvcs=false", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]
    # A failure to fetch the sources skips the suite; one to compile them fails it.
    install.fetch("go", "list", "-deps", "-test", *packages, cwd=module)
    install.build("go", *verb, *flags, "-o", output, *packages, env={"CGO_ENABLED": "0"}, cwd=module)


def run(
    name: str, command: list[str | os.PathLike[str]], limit_s: int, **options: object
) -> tuple[bool, str]:
    """Returns whether a program of tests succeeded, and its output."""
    isolated = [*ISOLATED, WITH_LOOPBACK, "-", *command, "-test.v"]
    return processes.complete(name, isolated, limit_s, **options)
