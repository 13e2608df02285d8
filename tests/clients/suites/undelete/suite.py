"""Deletes a namespace of Kubernetes, and brings it back with the commands of its guide."""

import json
import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

from drill.control_plane import controller_command
from kubernetes.apiserver import VERSION, ApiServer, prepare
from support import install, processes
from support.cluster import Cluster
from support.processes import kill, wait_for
from support.report import Report
from support.settings import PROGRAM, SUITES

TIME_LIMIT_S = 900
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


def run(report: Report) -> None:
    prepare()
    tools = install.once("kubectl", install.conda, f"kubernetes-client={VERSION}", "kubectl")
    Path("kubectl").symlink_to(tools / "kubectl")
    cluster = Cluster(size=1)
    api = ApiServer("apiserver", cluster, watch_cache=True)
    command = controller_command(api.port, CONTROLLERS)
    controller = processes.start("controller", command)

    def etcd(line: str) -> str:
        return output([PROGRAM, *shlex.split(line), "-d", cluster.machines[0].name])

    history, preview, revert = re.findall(r"^etcd (.*)", GUIDE.read_text(), re.MULTILINE)

    with report.step("a namespace is deleted, and another one changes afterwards"):
        create_namespaces()
        before, namespace = objects("shop"), get("namespace shop")
        kubectl("delete namespace shop")
        assert not objects("shop")
        scale("other", 2)
        # These have the name of the namespace in their keys, too.
        kubectl("-n other create configmap shop")
        kubectl("create clusterrole shop --verb=get --resource=pods")
        other = get(f"-n other {KINDS}")["items"]

    with report.step("the history shows when, and one command what was lost"):
        _created, begun, *_ = re.findall(r"^ *(\d+)  \d{4}-", etcd(history), re.MULTILINE)
        preview, revert = (re.sub(r"--from \d+", f"--from {begun}", it) for it in (preview, revert))
        keys = re.findall(r"^\+ (/registry/\S+)", etcd(preview), re.MULTILINE)
        names = [key.rpartition("/")[2] for key in keys if "/events/" not in key]
        assert sorted(names) == sorted(["shop", *(name for _, name in before)]), keys

    with report.step("one command brings back the same objects"):
        kill(controller)
        etcd(revert)
        assert objects("shop") == before
        assert unversioned(get("namespace shop")) == unversioned(namespace)
        assert get("-n shop events")["items"]

    with report.step("the controllers neither double nor replace a Pod"):
        revision = get("namespace shop")["metadata"]["resourceVersion"]
        processes.start("controller", command)
        scale("shop", 4)
        wait_for_garbage_collector()
        changes = etcd(f"history /registry/pods/shop --from rev:{revision} --json").splitlines()
        later = [change for change in map(json.loads, changes) if "restored" not in change]
        assert len(changes) == 4 and [it.get("newKey") for it in later] == [True], later
        after = objects("shop")
        for name, found in before.items():
            assert after[name]["metadata"]["uid"] == found["metadata"]["uid"], name

    with report.step("the Service has its address, and the other namespace its changes"):
        address = before["Service", "web"]["spec"]["clusterIP"]
        wait_for("the address", lambda: get(f"ipaddress {address}"))
        assert get(f"-n other {KINDS}")["items"] == other
        assert get("clusterrole shop")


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
