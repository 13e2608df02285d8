"""A database node: Patroni and the PostgreSQL server that it manages."""

import contextlib
import json
import os
import pwd
import shutil
import signal
import subprocess
from pathlib import Path

from support import install, processes
from support.loopback import free_port, request
from support.report import read_list

POSTGRESQL = 15
BIN = f"postgresql/usr/lib/postgresql/{POSTGRESQL}/bin"
# The shortest lifetime of the leader lock that Patroni accepts.
TTL_S = 20
# Patroni requires loop_wait + 2 * retry_timeout <= ttl.
TIMING = {"ttl": TTL_S, "loop_wait": 1, "retry_timeout": 9}


def prepare():
    """Installs both programs, and copies them to where an unprivileged user can read them."""
    packages = f"postgresql-{POSTGRESQL}", f"postgresql-client-{POSTGRESQL}", "libpq5"
    postgresql = install.once("postgresql", install.debian, *packages)
    requirements = read_list(Path(__file__).with_name("requirements.txt"))
    # The Python on PATH may be in root's home directory.
    patroni = install.once("patroni", install.venv, requirements, "/usr/bin/python3")
    shutil.copytree(postgresql, "postgresql", symlinks=True)
    shutil.copytree(patroni, "venv", symlinks=True)
    install.fetch(f"{BIN}/postgres", "--version", env=environment())
    if owner := unprivileged():
        os.chown(".", owner["user"], owner["group"])


def unprivileged():
    """Returns options for Popen. PostgreSQL does not run as root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def environment():
    libraries = install.library_path(Path("postgresql").absolute())
    return {"LD_LIBRARY_PATH": libraries, "HOME": os.getcwd(), "PATH": os.defpath}


class Database:
    def __init__(self, name, cluster):
        self.name, self.port, self.api_port = name, free_port(), free_port()
        self.process = None
        Path(f"{name}.yml").write_text(json.dumps(self.configuration(cluster)))

    def configuration(self, cluster):
        address, api = f"127.0.0.1:{self.port}", f"127.0.0.1:{self.api_port}"
        return {
            "scope": "test",
            "name": self.name,
            "etcd3": {"hosts": [machine.address for machine in cluster.machines]},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": TIMING, "initdb": ["no-sync", "data-checksums"]},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": os.path.abspath(BIN),
                "data_dir": os.path.abspath(self.name),
                "pgpass": os.path.abspath(f"{self.name}.pgpass"),
                "use_pg_rewind": True,
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "parameters": {"unix_socket_directories": "", "fsync": "off", "jit": "off"},
            },
        }

    def start(self):
        command = [os.path.abspath("venv/bin/python"), "-m", "patroni", f"{self.name}.yml"]
        self.process = processes.start(self.name, command, environment(), **unprivileged())

    def kill(self):
        """Crashes the node. Unlike SIGKILL, SIGQUIT lets PostgreSQL free its shared memory."""
        if self.process:
            processes.kill(self.process)
        with contextlib.suppress(FileNotFoundError):
            pid = int(Path(self.name, "postmaster.pid").read_text().split()[0])
            if pid in processes.children():
                os.kill(pid, signal.SIGQUIT)
                os.waitpid(pid, 0)

    def wait_for_role(self, role):
        return processes.wait_for(f"{self.name} to be the {role}", lambda: self.status(role))

    def status(self, role):
        assert self.process.poll() is None, f"Patroni exited: see {self.name}.log"
        return request(self.api_port, f"/{role}")

    def sql(self, statement):
        server = f"host=127.0.0.1 port={self.port} user=postgres"
        command = [f"{BIN}/psql", "-XAtc", statement, server]
        return subprocess.check_output(
            command, env=environment(), stderr=subprocess.STDOUT, text=True, timeout=30
        ).strip()
