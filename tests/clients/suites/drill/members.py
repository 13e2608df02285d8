"""Three members with kubeadm's command lines, which run either etcd or this program."""

import http.client
import json
import shutil
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

from support import go_tests, install, processes
from support.loopback import free_port
from support.processes import wait_for
from support.settings import SUITES

from .kubeadm import NODE_ADDRESS, PKI, create_node

NAMES = "cp1", "cp2", "cp3"
REFERENCE = SUITES.parent / "reference"
COMMAND_LIMIT_S = 60


def install_etcd() -> Path:
    """Returns a directory with etcd, etcdctl and etcdutl."""
    return install.once("etcd-tools", build, (REFERENCE / "go.sum").read_text())


def build(directory: Path, _sums: str) -> None:
    for program, module in ("etcd", "server"), ("etcdctl", "etcdctl"), ("etcdutl", "etcdutl"):
        go_tests.build(REFERENCE, ["build"], directory / program, f"go.etcd.io/etcd/{module}/v3")


def output_of(*command: str | Path) -> str:
    with open("commands.log", "a") as log:
        return subprocess.check_output(
            command, env={}, stderr=log, text=True, timeout=COMMAND_LIMIT_S
        )


class Member:
    """Its flags are those of the manifest, with free ports and paths below its own directory."""

    def __init__(self, name: str, earlier: list["Member"]) -> None:
        self.name, self.data = name, Path(name, "var/lib/etcd")
        self.address, peer = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        self.peer_url, self.probe_port = f"https://{peer}", free_port()
        self.entry: str = f"{name}={self.peer_url}"
        line = " ".join(create_node(Path(name), Path(NAMES[0])))
        for old, new in {
            "127.0.0.1:2379,": f"127.0.0.1:{free_port()},",
            "127.0.0.1:2381 ": f"127.0.0.1:{self.probe_port} ",
            f"{NODE_ADDRESS}:2379": self.address,
            f"{NODE_ADDRESS}:2380": peer,
            "=/": f"={name}/",
            # `kubeadm join` lists the members that exist at that time.
            "--initial-cluster=": "--initial-cluster=" + "".join(f"{it.entry}," for it in earlier),
        }.items():
            assert old in line, f"the manifest has no {old}: {line}"
            line = line.replace(old, new)
        assert NODE_ADDRESS not in line, line
        self.flags = line.split() + (["--initial-cluster-state=existing"] if earlier else [])

    def start(self, program: Path) -> None:
        self.process = processes.start(self.name, [program, *self.flags])

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(COMMAND_LIMIT_S)

    def log(self) -> str:
        return Path(f"{self.name}.log").read_text()

    def passes(self, probe: str) -> bool:
        assert self.process.poll() is None, f"{self.name} exited: see {self.name}.log"
        with closing(http.client.HTTPConnection("127.0.0.1", self.probe_port, 15)) as connection:
            connection.request("GET", probe)
            return connection.getresponse().status == 200

    def wait_until_ready(self) -> None:
        wait_for(f"{self.name}'s probes", lambda: self.passes("/livez") and self.passes("/readyz"))


class Members:
    """The cluster, and what an operator or kubeadm does with it."""

    def __init__(self, tools: Path) -> None:
        self.tools, self.pki = tools, NAMES[0] / PKI
        self.machines: list[Member] = []
        for name in NAMES:
            self.machines.append(Member(name, self.machines))

    def etcdctl(self, *arguments: str, at: int = 0) -> str:
        return output_of(
            self.tools / "etcdctl",
            f"--endpoints=https://{self.machines[at].address}",
            f"--cacert={self.pki}/etcd/ca.crt",
            f"--cert={self.pki}/etcd/healthcheck-client.crt",
            f"--key={self.pki}/etcd/healthcheck-client.key",
            "--write-out=json",
            *arguments,
        )

    def change(self, *arguments: str) -> str:
        """Changes the members. Like kubeadm, it retries while the cluster is not ready for that."""
        return wait_for(f"member {arguments[0]}", lambda: self.etcdctl("member", *arguments))

    def id_of(self, member: Member) -> str:
        listed = json.loads(self.etcdctl("member", "list"))["members"]
        return next(f"{it['ID']:x}" for it in listed if it["peerURLs"] == [member.peer_url])

    def join(self, member: Member, program: Path) -> None:
        """Makes the calls of `kubeadm join`."""
        self.change("add", member.name, "--learner", f"--peer-urls={member.peer_url}")
        member.start(program)
        self.change("promote", self.id_of(member))
        member.wait_until_ready()

    def reset(self, member: Member) -> None:
        """Makes the calls of `kubeadm reset`."""
        self.change("remove", self.id_of(member))
        member.stop()
        shutil.rmtree(member.data)

    def restore(self, member: Member, *command: str | Path) -> None:
        """Replaces the data of a stopped member. Both programs take these flags for that."""
        shutil.rmtree(member.data)
        listed = ",".join(it.entry for it in self.machines)
        flags = f"--data-dir={member.data}", f"--name={member.name}", f"--initial-cluster={listed}"
        output_of(*command, *flags)

    def contents(self, at: int = 0) -> tuple[int, list[Any]]:
        """Returns the revision, and all keys with their values, revisions, versions and leases."""
        response = json.loads(self.etcdctl("get", "", "--prefix", at=at))
        return response["header"]["revision"], response["kvs"]

    def check_contents(self, expected: tuple[int, list[Any]]) -> None:
        for at, member in enumerate(self.machines):
            member.wait_until_ready()
            assert self.contents(at) == expected, f"{member.name} differs from the snapshot"
