"""Installs clients from the package registries into the user's cache (tests/support/cache.sh)."""

import fcntl
import hashlib
import inspect
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from .settings import ROOT, SUITES

FETCH_LIMIT_S = 300


class Unavailable(Exception):
    """A tool or a package is missing, so the suite is skipped."""


def once(name, recipe, *versions):
    """Returns a directory filled by `recipe(directory, *versions)`, cached until these change."""
    wanted = f"{versions}\n{inspect.getsource(recipe)}"
    checksum = hashlib.sha256(wanted.encode()).hexdigest()[:12]
    directory = Path(with_cache('echo "$cache"')) / f"{name}-{checksum}"
    stamp = directory / "installed"
    with open(f"{directory}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists():
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            recipe(directory, *versions)
            stamp.touch()
            with_cache("trim_cache")
        # The cache keeps the entries that were used last.
        directory.touch()
    return directory


def with_cache(line: str) -> str:
    """Returns the output of a line of bash that uses tests/support/cache.sh."""
    script = f"source tests/support/cache.sh && {line}"
    return subprocess.check_output(["bash", "-c", script], cwd=ROOT, text=True).strip()


def require(program):
    if not shutil.which(program):
        raise Unavailable(f"{program} is not installed")


def fetch(*command, **options):
    """Returns the output of a command whose failure skips the suite."""
    require(command[0])
    what = " ".join(Path(word).name for word in command[:3])
    try:
        result = subprocess.run(
            command, capture_output=True, text=True, timeout=FETCH_LIMIT_S, **options
        )
    except subprocess.TimeoutExpired:
        raise Unavailable(f"`{what}` timed out after {FETCH_LIMIT_S} s") from None
    if result.returncode:
        reason = result.stderr.strip().rpartition("\n")[2] or f"status {result.returncode}"
        raise Unavailable(f"`{what}` failed: {reason}")
    return result.stdout


def build(*command, env, cwd):
    """Returns the output of a command whose failure fails the suite."""
    return subprocess.check_output(["nice", *command], env=os.environ | env, cwd=cwd, text=True)


def apt(*command, **options):
    """Like `fetch`, but updates the package lists and retries after a failure."""
    try:
        return fetch(*command, **options)
    except Unavailable:
        fetch("apt-get", "update")
        return fetch(*command, **options)


def debian(directory, *packages):
    """Unpacks packages. Installing them would need root, and start services."""
    with tempfile.TemporaryDirectory() as downloads:
        apt("apt-get", "download", *packages, cwd=downloads)
        for package in Path(downloads).glob("*.deb"):
            fetch("dpkg", "-x", package, directory)


def conda(directory: Path, package: str, program: str) -> None:
    """Takes a program out of a package of conda-forge."""
    prefix = Path(f"conda-{program}").absolute()
    source = "--override-channels", "--channel=conda-forge", package
    fetch("micromamba", "create", "--yes", "--no-deps", "--prefix", prefix, *source)
    shutil.copy(prefix / "bin" / program, directory)


def library_path(directory):
    """Returns LD_LIBRARY_PATH for unpacked packages."""
    return ":".join(map(str, directory.glob("usr/lib/*-linux-*")))


def venv(directory, requirements, python=sys.executable):
    fetch(python, "-m", "venv", directory)
    pip(directory, "install", *requirements)


def pip(directory, *arguments):
    fetch(directory / "bin/pip", *arguments, "--disable-pip-version-check")


def etcdctl():
    return Path(fetch(SUITES.parent / "etcd.sh").strip()) / "etcdctl"


def replace(path, old, new):
    """Edits a fetched file. A missing text is an error: the client would keep its default port."""
    text = path.read_text()
    assert old in text, f"{path} does not contain {old!r}"
    path.write_text(text.replace(old, new))
