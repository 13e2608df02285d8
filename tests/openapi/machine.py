"""Runs a machine on free loopback ports, for the time of a `with` block."""

import contextlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_SECONDS = 60


@dataclass
class Machine:
    directory: Path
    port: int
    peer_port: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"


@contextlib.contextmanager
def running(directory: Path, *flags: str) -> Iterator[Machine]:
    """Starts the program that ETCD_BIN names. Prints its log if the block fails."""
    log = directory.with_suffix(".log")
    command = [os.environ["ETCD_BIN"], "-c", "0", "-s", "0", "-d", str(directory), *flags]
    with log.open("w") as output:
        # Without an environment, no variable can configure the machine.
        process = subprocess.Popen(command, env={}, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        wait_for("the start of a machine", lambda: "ready in" in log.read_text() or process.poll() is not None)
        ports = re.search(r"clients: \S+:(\d+)  peers: \S+:(\d+)", log.read_text())
        assert ports and process.poll() is None, "the machine has not started"
        yield Machine(directory, int(ports[1]), int(ports[2]))
    except Exception:
        print(log.read_text())
        raise
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def served(log: Path) -> Iterator[Machine]:
    """Serves the replay of a log. It has no peer port."""
    command = [os.environ["ETCD_BIN"], "log", "replay", str(log), "--serve", "0"]
    with subprocess.Popen(command, env={}, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            ports = (re.search(r"127\.0\.0\.1:(\d+)", line) for line in process.stdout or ())
            yield Machine(log, int(next(port for port in ports if port)[1]), 0)
        finally:
            process.kill()


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)
