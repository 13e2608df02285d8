"""Commands for the API server of the working directory."""

import json
import subprocess
from pathlib import Path
from typing import Any

from kubernetes.apiserver import VERSION
from support import install
from support.processes import wait_for


def install_kubectl() -> None:
    tools = install.once("kubectl", install.conda, f"kubernetes-client={VERSION}", "kubectl")
    Path("kubectl").symlink_to(tools / "kubectl")


def define_carts(group: str, namespace: str) -> None:
    """Creates a custom resource, and its object `first`."""
    schema = {"openAPIV3Schema": {"type": "object"}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"carts.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"plural": "carts", "kind": "Cart"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }
    kubectl("create -f -", definition)
    cart = {"apiVersion": f"{group}/v1", "kind": "Cart", "metadata": {"name": "first"}}
    wait_for("the custom resource", lambda: kubectl(f"-n {namespace} create -f -", cart))


def scale(namespace: str, replicas: int) -> None:
    """Waits until the controllers have created and seen the Pods."""
    kubectl(f"-n {namespace} scale deployment web --replicas={replicas}")
    condition = f"jsonpath={{.status.replicas}}={replicas}"
    kubectl(f"-n {namespace} wait deployment web --for={condition} --timeout=120s")


def wait_for_garbage_collector() -> None:
    """Creates an object without its owner, which is queued after all that came back."""
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"}
    metadata = {"name": "orphan", "ownerReferences": [owner]}
    kubectl("create -f -", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    wait_for("the garbage collector", lambda: "orphan" not in kubectl("get configmaps"))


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
