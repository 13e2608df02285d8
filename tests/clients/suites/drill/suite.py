"""Replaces etcd below a running Kubernetes and goes back, as docs/with-etcd/kubeadm.md describes.

The controller manager is never restarted. It remembers the revisions that it has seen, so it would
miss all changes if a switch set the revision back.
"""

from pathlib import Path

from kubernetes.apiserver import prepare
from support import go_tests
from support.processes import kill, wait_for
from support.report import Report
from support.settings import PROGRAM

from .control_plane import PODS, ControlPlane
from .members import Members, install_etcd

TIME_LIMIT_S = 2400
# They raise the revision far above the number of keys, where a plain import would leave it.
OVERWRITES = 1000


def run(report: Report) -> None:
    go_tests.require_namespaces()
    prepare()
    tools = install_etcd()
    members = Members(tools)
    first, *others = members.machines

    with report.step("Kubernetes runs on three members of etcd"):
        first.start(tools / "etcd")
        for member in others:
            members.join(member, tools / "etcd")
        plane = ControlPlane(members)
        counter = {"metadata": {"name": "counter"}}
        plane.api.call("POST", body=counter)
        for count in range(OVERWRITES):
            plane.api.call("PUT", "counter", counter | {"data": {"count": str(count)}})
        plane.deploy("first")
        old_pods = plane.get(PODS)
        plane.deploy("second")

    with report.step("this store starts with the same flags, keys and revision"):
        kill(plane.api.process)
        replace_etcd(members)
        plane.api.start()

    with report.step("a list at a revision of etcd is the same"):
        revision = old_pods["metadata"]["resourceVersion"]
        exact = f"{PODS}?resourceVersion={revision}&resourceVersionMatch=Exact"
        assert plane.get(exact) == old_pods

    with report.step("the same controller handles a new Deployment"):
        plane.deploy("third")

    with report.step("a member is reset and joins again"):
        members.reset(others[-1])
        members.join(others[-1], PROGRAM)
        pods = plane.get(PODS)["items"]

    with report.step("etcd starts again with the same flags, keys and revision"):
        kill(plane.api.process)
        lists = plane.controller_lists()
        go_back(members, tools)
        plane.api.start()
        assert plane.get(PODS)["items"] == pods

    with report.step("the same controller lists again, and handles a new Deployment"):
        plane.deploy("fourth")
        assert plane.controller_lists() > lists


def replace_etcd(members: Members) -> None:
    # A write is ordered after those that the killed API server has left in flight.
    members.etcdctl("put", "switch", "from etcd")
    expected = members.contents()
    members.etcdctl("snapshot", "save", "etcd.db")
    first = members.machines[0]
    for member in members.machines:
        member.stop()
        members.restore(member, PROGRAM, "restore", "etcd.db")
        member.start(PROGRAM)
        wait_for("the warning about etcd's calls", lambda: "cannot be one cluster" in first.log())
    members.check_contents(expected)


def go_back(members: Members, tools: Path) -> None:
    # The controller has not seen this revision, and those before it will count as compacted.
    members.etcdctl("put", "switch", "to etcd")
    expected = members.contents()
    members.etcdctl("snapshot", "save", "back.db")
    for member in members.machines:
        member.stop()
    for member in members.machines:
        peer = f"--initial-advertise-peer-urls={member.peer_url}"
        members.restore(member, tools / "etcdutl", "snapshot", "restore", "back.db", peer)
        member.start(tools / "etcd")
    members.check_contents(expected)
