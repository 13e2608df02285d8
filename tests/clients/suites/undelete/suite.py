"""Deletes a namespace of Kubernetes, and brings it back with the commands of its guide.

In the part `store`, Kubernetes runs on this store. In the part `mirror`, it runs on etcd 3.7, and
the same commands go to a mirror of that, with --write-to.
"""

import json
import os
import re
import shlex
import subprocess
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from drill.control_plane import controller_command
from kubernetes.apiserver import VERSION, ApiServer, prepare
from support import install, processes
from support.cluster import Cluster
from support.loopback import free_port, request
from support.processes import kill, wait_for
from support.report import Report
from support.settings import PROGRAM, SUITES, selected

TIME_LIMIT_S = 1800
GUIDE = SUITES.parents[2] / "docs/guides/undelete.md"
CONTROLLERS = "deployment,replicaset,serviceaccount,namespace,garbagecollector,endpoint"
KINDS = "deployments,replicasets,pods,services,endpoints,configmaps,secrets,serviceaccounts,carts"
CARTS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "carts.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "carts", "kind": "Cart"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object"}},
            }
        ],
    },
}
CART = {"apiVersion": "example.com/v1", "kind": "Cart", "metadata": {"name": "first"}}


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


def run(report: Report) -> None:
    root = Path.cwd()
    for part in selected(["store", "mirror"]):
        (root / part).mkdir()
        os.chdir(root / part)
        undelete(report, part, Etcd() if part == "mirror" else None)
        processes.kill_descendants()


def undelete(report: Report, part: str, source: Etcd | None) -> None:
    prepare()
    tools = install.once("kubectl", install.conda, f"kubernetes-client={VERSION}", "kubectl")
    Path("kubectl").symlink_to(tools / "kubectl")
    cluster = Cluster(size=1, flags=["--mirror", source.url] if source else [])
    current_revision(cluster)
    api = ApiServer("apiserver", source or cluster, watch_cache=True)
    command = controller_command(api.port, CONTROLLERS)
    controller = processes.start("controller", command)

    def step(name: str) -> AbstractContextManager[None]:
        return report.step(f"{part}: {name}")

    def etcd(line: str) -> str:
        current_revision(cluster)
        return output([PROGRAM, *shlex.split(line), "-d", cluster.machines[0].name])

    history, preview, revert = re.findall(r"^etcd (.*)", GUIDE.read_text(), re.MULTILINE)
    if source:
        preview, revert = (f"{it} --write-to {source.url}" for it in (preview, revert))

    with step("a namespace is deleted, and another one changes afterwards"):
        create_namespaces()
        before, namespace = objects("shop"), get("namespace shop")
        kubectl("delete namespace shop")
        assert not objects("shop")
        scale("other", 2)
        # These have the name of the namespace in their keys, too.
        kubectl("-n other create configmap shop")
        kubectl("create clusterrole shop --verb=get --resource=pods")
        other = get(f"-n other {KINDS}")["items"]

    with step("the history shows when, and one command what was lost"):
        _created, begun, *_ = re.findall(r"^ *(\d+)  \d{4}-", etcd(history), re.MULTILINE)
        preview, revert = (re.sub(r"--from \d+", f"--from {begun}", it) for it in (preview, revert))
        keys = re.findall(r"^\+ (/registry/\S+)", etcd(preview), re.MULTILINE)
        names = [key.rpartition("/")[2] for key in keys if "/events/" not in key]
        assert sorted(names) == sorted(["shop", *(name for _, name in before)]), keys

    with step("one command brings back the same objects"):
        kill(controller)
        revision = current_revision(cluster) + 1
        etcd(revert)
        assert objects("shop") == before
        assert unversioned(get("namespace shop")) == unversioned(namespace)
        assert get("-n shop events")["items"]

    with step("the controllers neither double nor replace a Pod"):
        processes.start("controller", command)
        scale("shop", 4)
        wait_for_garbage_collector()
        lines = etcd(f"history /registry/pods/shop --from rev:{revision} --json").splitlines()
        # On a busy computer, a mirror marks changes as late.
        changes = [it for it in map(json.loads, lines) if it.get("cause") != "late"]
        # For a mirror, a revert is a transaction like any other.
        assert ["restored" in it for it in changes] == [not source] * 3 + [False], changes
        assert changes[-1].get("newKey"), changes
        after = objects("shop")
        for name, found in before.items():
            assert after[name]["metadata"]["uid"] == found["metadata"]["uid"], name

    with step("the Service has its address, and the other namespace its changes"):
        address = before["Service", "web"]["spec"]["clusterIP"]
        wait_for("the address", lambda: get(f"ipaddress {address}"))
        assert get(f"-n other {KINDS}")["items"] == other
        assert get("clusterrole shop")


def current_revision(cluster: Cluster) -> int:
    """Reads linearizably, for which a mirror waits until it has caught up."""
    return int(cluster.call("kv/range", key="AA==")["header"]["revision"])


def create_namespaces() -> None:
    kubectl("create -f -", CARTS)
    for namespace in "shop", "other":
        kubectl(f"create namespace {namespace}")
        kubectl(f"-n {namespace} create deployment web --image=never-pulled")
    kubectl("-n shop expose deployment web --port=80")
    kubectl("-n shop create configmap settings --from-literal=currency=EUR")
    kubectl("-n shop create secret generic database --from-literal=password=secret")
    wait_for("the custom resource", lambda: kubectl("-n shop create -f -", CART))
    scale("shop", 3)
    wait_for("the Endpoints", lambda: get("-n shop endpoints web"))


def scale(namespace: str, replicas: int) -> None:
    """Waits until the controllers have created and seen the Pods."""
    kubectl(f"-n {namespace} scale deployment web --replicas={replicas}")
    condition = f"jsonpath={{.status.replicas}}={replicas}"
    kubectl(f"-n {namespace} wait deployment web --for={condition} --timeout=120s")


def wait_for_garbage_collector() -> None:
    """Creates an object without its owner, which is queued after all that came back."""
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"}
    metadata = {"name": "orphan", "ownerReferences": [owner]}
    kubectl("-n shop create -f -", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    wait_for("the garbage collector", lambda: "orphan" not in kubectl("-n shop get configmaps"))


def objects(namespace: str) -> dict[tuple[str, str], Any]:
    found = get(f"-n {namespace} {KINDS}")["items"]
    return {(it["kind"], it["metadata"]["name"]): unversioned(it) for it in found}


def unversioned(found: Any) -> Any:
    return found | {"metadata": found["metadata"] | {"resourceVersion": None}}


def get(what: str) -> Any:
    return json.loads(kubectl(f"get {what} -o json"))


def kubectl(line: str, body: object = None) -> str:
    return output(["./kubectl", "--kubeconfig=kubeconfig", *line.split()], json.dumps(body))


def output(command: list[str | Path], text: str = "") -> str:
    """Runs a command without the variables and files that could direct it to another server."""
    env = {"HOME": str(Path.cwd())}
    with open("commands.log", "a") as log:
        print("$", *command, file=log, flush=True)
        return subprocess.check_output(
            command, input=text, stderr=log, text=True, env=env, timeout=180
        )
