"""Undoes accidents in Kubernetes: a deleted namespace with the commands of its guide, and others.

In the part `store`, Kubernetes runs on this store. In the part `mirror`, it runs on etcd 3.7, and
the same commands go to a mirror of that, with --write-to.
"""

import json
import os
import re
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from support import processes
from support.processes import wait_for
from support.report import Report
from support.settings import SUITES, selected

from .accidents import ACCIDENTS
from .control_plane import ControlPlane, Etcd
from .kubectl import define_carts, get, kubectl, scale, wait_for_garbage_collector

TIME_LIMIT_S = 3600
ROUNDS = int(os.environ.get("ROUNDS", "10"))
GUIDE = SUITES.parents[2] / "docs/operate/undelete.md"
KINDS = "deployments,replicasets,pods,services,endpoints,configmaps,secrets,serviceaccounts,carts"


def run(report: Report) -> None:
    root = Path.cwd()
    for part in selected(["store", "mirror"]):
        (root / part).mkdir()
        os.chdir(root / part)
        plane = ControlPlane(Etcd() if part == "mirror" else None)
        undelete(report, part, plane)
        for accident in ACCIDENTS:
            with report.step(f"{part}: {accident.__name__}"):
                accident(plane, [f"round{number}" for number in range(ROUNDS)])
        processes.kill_descendants()


def undelete(report: Report, part: str, plane: ControlPlane) -> None:
    def step(name: str) -> AbstractContextManager[None]:
        return report.step(f"{part}: {name}")

    history, undo = re.findall(r"^etcd (.*)", GUIDE.read_text(), re.MULTILINE)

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

    with step("the history shows when, and hints at who has written"):
        printed = plane.etcd(history)
        _created, begun, *_ = re.findall(r"^ *(\d+)  \d{4}-", printed, re.MULTILINE)
        assert "manager kubectl-create" in printed, printed

    with step("one command brings back the same objects"):
        revision = plane.revision() + 1
        printed = plane.undo(re.sub(r"--from \d+", f"--from {begun}", undo.removeprefix("undo ")))
        assert "0 left alone" in printed, printed
        assert objects("shop") == before
        assert unversioned(get("namespace shop")) == unversioned(namespace)

    with step("the controllers neither double nor replace a Pod"):
        scale("shop", 4)
        wait_for_garbage_collector()
        lines = plane.etcd(f"history /registry/pods/shop --from rev:{revision} --json").splitlines()
        # On a busy computer, a mirror marks changes as late.
        changes = [it for it in map(json.loads, lines) if it.get("cause") != "late"]
        # For a mirror, an undo is a transaction like any other.
        assert ["restored" in it for it in changes] == [not plane.source] * 3 + [False], changes
        assert changes[-1].get("newKey"), changes
        after = objects("shop")
        for name, found in before.items():
            assert after[name]["metadata"]["uid"] == found["metadata"]["uid"], name

    with step("the Service has its address, and the other namespace its changes"):
        address = before["Service", "web"]["spec"]["clusterIP"]
        wait_for("the address", lambda: get(f"ipaddress {address}"))
        assert get(f"-n other {KINDS}")["items"] == other
        assert get("clusterrole shop")


def create_namespaces() -> None:
    for namespace in "shop", "other":
        kubectl(f"create namespace {namespace}")
        kubectl(f"-n {namespace} create deployment web --image=never-pulled")
        kubectl(f"-n {namespace} create secret generic database --from-literal=password=secret")
    kubectl("-n shop expose deployment web --port=80")
    kubectl("-n shop create configmap settings --from-literal=currency=EUR")
    define_carts("example.com", "shop")
    scale("shop", 3)
    wait_for("the Endpoints", lambda: get("-n shop endpoints web"))


def objects(namespace: str) -> dict[tuple[str, str], Any]:
    found = get(f"-n {namespace} {KINDS}")["items"]
    return {(it["kind"], it["metadata"]["name"]): unversioned(it) for it in found}


def unversioned(found: Any) -> Any:
    return found | {"metadata": found["metadata"] | {"resourceVersion": None}}
