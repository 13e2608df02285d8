"""Starts processes, waits for conditions, and kills only descendants of this process (Linux)."""

import contextlib
import ctypes
import http.client
import os
import signal
import subprocess
import time
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
started = []


def start(name, command, env=None, **options):
    """Starts a process that logs to NAME.log.

    It inherits only PATH: a proxy or ETCDCTL_ENDPOINTS would direct it to another server.
    """
    env = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", "TMPDIR": os.getcwd(), **(env or {})}
    with open(f"{name}.log", "a") as log:
        process = subprocess.Popen(
            [str(word) for word in command],
            env={key: str(value) for key, value in env.items()},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            **options,
        )
    started.append(process)
    return process


def complete(name, command, limit_s, **options):
    """Runs a process to its end. Returns whether it succeeded, and its output."""
    process = start(name, command, **options)
    note = ""
    try:
        process.wait(limit_s)
    except subprocess.TimeoutExpired:
        kill(process)
        note = f"\ntimed out after {limit_s} s"
    return process.returncode == 0, Path(f"{name}.log").read_text(errors="replace") + note


def kill(process):
    process.kill()
    process.wait()


def wait_for(what, condition, limit_s=90):
    """Returns the first true result of `condition`. Failed requests and commands are retried."""
    deadline = time.monotonic() + limit_s
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (OSError, http.client.HTTPException, subprocess.SubprocessError) as error:
            result = error
        reap_orphans()
        time.sleep(0.2)
    raise AssertionError(f"timed out after {limit_s} s waiting for {what}: {result}")


def adopt_orphans():
    """Makes daemons such as PostgreSQL children of this process when their parent exits."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot become a subreaper")


def reap_orphans():
    """Removes adopted zombies. Patroni waits until the pid of a stopped PostgreSQL is gone."""
    for pid in set(children()) - {process.pid for process in started}:
        with contextlib.suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)


def kill_descendants():
    while started:
        kill(started.pop())
    while pids := list(children()):
        for pid in pids:
            with contextlib.suppress(ProcessLookupError, ChildProcessError):
                os.kill(pid, signal.SIGKILL)
                os.waitpid(pid, 0)


def children():
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            _state, parent, *_ = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            if int(parent) == os.getpid():
                yield int(pid)
