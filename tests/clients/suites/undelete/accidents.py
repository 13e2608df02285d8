"""Accidents that writing the past back as it was makes worse. Each happens once for each of several names."""

import subprocess

from support.processes import wait_for

from .control_plane import ControlPlane, encrypt_secrets_with
from .kubectl import define_carts, get, kubectl, scale, wait_for_garbage_collector


def secret_from_before_a_key_rotation(plane: ControlPlane, names: list[str]) -> None:
    for name in names:
        kubectl(f"create secret generic {name} --from-literal=password=old")
    before = plane.revision()
    kubectl("delete secrets --all --all-namespaces")
    encrypt_secrets_with("second")
    plane.restart_api_server()
    kubectl(f"create secret generic {names[0]} --from-literal=password=new")
    for name in names:
        printed = plane.undo(f"/registry/secrets/default/{name} --at rev:{before}")
        assert "aescbc key first" in printed and "--include encryption" in printed, printed
        assert len(get("secrets")["items"]) == 1
    plane.restart_api_server()


def owner_with_its_objects(plane: ControlPlane, names: list[str]) -> None:
    def uids(namespace: str) -> list[str]:
        found = get(f"-n {namespace} deployments,replicasets,pods")["items"]
        return sorted(it["metadata"]["uid"] for it in found)

    for number, name in enumerate(names):
        kubectl(f"create namespace {name}")
        kubectl(f"-n {name} create deployment web --image=never-pulled")
        scale(name, 3)
        before = uids(name)
        deleted = f"--from rev:{plane.revision() + 1} --deleted"
        cascade = "foreground" if number % 2 else "background"
        kubectl(f"-n {name} delete deployment web --cascade={cascade}")
        wait_for("the deletion", lambda name=name: not uids(name))

        assert "its owner ReplicaSet" in plane.undo(f"/registry/pods/{name} {deleted}")
        assert not uids(name)
        plane.undo(f"--match '/registry/*/{name}/*' {deleted}")
        wait_for_garbage_collector()
        assert uids(name) == before


def definition_with_its_objects(plane: ControlPlane, names: list[str]) -> None:
    for name in names:
        group = f"{name}.example.com"
        define_carts(group, "default")
        before = get(f"carts.{group} first")["metadata"]["uid"]
        deleted = f"--from rev:{plane.revision() + 1} --deleted"
        kubectl(f"delete crd carts.{group}")

        printed = plane.undo(f"/registry/{group} {deleted}")
        definition = printed.split("its definition ")[1].split()[0]
        plane.undo(f"/registry/{group} {definition} {deleted}")
        cart = wait_for("the custom resource", lambda group=group: get(f"carts.{group} first"))
        assert cart["metadata"]["uid"] == before
        assert "deletionTimestamp" not in get(f"crd carts.{group}")["metadata"]


def service_with_a_node_port(plane: ControlPlane, names: list[str]) -> None:
    def create(name: str, port: int) -> bool:
        try:
            return bool(kubectl(f"create service nodeport {name} --tcp=80 --node-port={port}"))
        except subprocess.CalledProcessError:
            return False

    for port, name in enumerate(names, start=30001):
        assert create(name, port)
        words = f"/registry/services/specs/default/{name} --at rev:{plane.revision()}"
        kubectl(f"delete service {name}")
        assert f"node port {port} is not recorded as allocated" in plane.undo(words)
        with_records = plane.etcd(f"undo {words} /registry/ranges /registry/ipaddresses --dry-run")
        assert "3 keys to undo, 0 left alone" in with_records, with_records

        assert create("other", port)
        assert f"node port {port} is taken" in plane.undo(f"{words} --include unallocated")
        kubectl("delete service other")

        plane.undo(f"{words} --include unallocated")
        assert get(f"service {name}")["spec"]["ports"][0]["nodePort"] == port
        assert not create("other", port)


ACCIDENTS = [
    owner_with_its_objects,
    definition_with_its_objects,
    service_with_a_node_port,
    secret_from_before_a_key_rotation,
]
