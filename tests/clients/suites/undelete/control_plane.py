"""An API server and a controller manager, and an operator who does what `etcd undo` prints."""

import base64
import json
import shlex
import subprocess
from pathlib import Path

from drill.control_plane import controller_command
from kubernetes.apiserver import ApiServer, prepare
from support import install, processes
from support.cluster import Cluster
from support.loopback import free_port, request
from support.processes import kill, wait_for
from support.settings import PROGRAM, SUITES

from .kubectl import install_kubectl, output, wait_for_garbage_collector

CONTROLLERS = "deployment,replicaset,serviceaccount,namespace,garbagecollector,endpoint"

# The exit status of an undo that has left keys alone.
LEFT_ALONE = 5


class Etcd:
    """An etcd 3.7 of one member. An API server takes it in place of a Cluster."""

    def __init__(self) -> None:
        install.require("go")
        folder = install.build(SUITES.parent / "reference/build.sh", env={}, cwd=SUITES).strip()
        port, peer = free_port(), f"http://127.0.0.1:{free_port()}"
        self.address, self.machines = f"127.0.0.1:{port}", [self]
        self.url = f"http://{self.address}"
        flags = [f"--{flag}-client-urls={self.url}" for flag in ("listen", "advertise")]
        flags += [f"--{flag}-peer-urls={peer}" for flag in ("listen", "initial-advertise")]
        processes.start("etcd", [Path(folder, "etcd"), *flags, f"--initial-cluster=default={peer}"])
        wait_for("etcd to be healthy", lambda: request(port, "/health"))


class ControlPlane:
    def __init__(self, source: Etcd | None) -> None:
        prepare()
        install_kubectl()
        self.source = source
        self.cluster = Cluster(size=1, flags=["--mirror", source.url] if source else [])
        self.revision()
        encrypt_secrets_with("first")
        flags = {"encryption-provider-config": "encryption.json"}
        self.api = ApiServer("apiserver", source or self.cluster, True, more_flags=flags)
        self.start_controllers()

    def start_controllers(self) -> None:
        command = controller_command(self.api.port, CONTROLLERS)
        self.controllers = processes.start("controller", command)
        wait_for_garbage_collector()

    def restart_api_server(self) -> None:
        kill(self.api.process)
        self.api.start()

    def revision(self) -> int:
        """Reads linearizably, for which a mirror waits until it has caught up."""
        return int(self.cluster.call("kv/range", key="AA==")["header"]["revision"])

    def etcd(self, line: str) -> str:
        self.revision()
        return output([PROGRAM, *shlex.split(line), "-d", self.cluster.machines[0].name])

    def undo(self, words: str) -> str:
        """Applies a plan, with its steps. Returns what the command has printed."""
        line = f"undo {words}" + (f" --write-to {self.source.url}" if self.source else "")
        if "first, stop kube-controller-manager" in self.etcd(f"{line} --dry-run"):
            kill(self.controllers)
        try:
            printed = self.etcd(f"{line} --yes --settle 1s")
        except subprocess.CalledProcessError as error:
            assert error.returncode == LEFT_ALONE and "is left alone" in error.output, error.output
            printed = error.output
        assert "did not stay" not in printed, printed
        if "now restart one API server" in printed:
            self.restart_api_server()
        if "now start kube-controller-manager" in printed:
            self.start_controllers()
        return printed


def encrypt_secrets_with(name: str) -> None:
    """Configures the only key of the next API server."""
    key = {"name": name, "secret": base64.b64encode(name.ljust(32).encode()).decode()}
    configuration = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": [key]}}]}],
    }
    Path("encryption.json").write_text(json.dumps(configuration))
