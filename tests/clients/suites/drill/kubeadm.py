"""Has kubeadm write the certificates and the etcd manifest of a control plane node."""

import json
import re
import shutil
from pathlib import Path

from kubernetes.apiserver import VERSION
from support import go_tests, install

# kubeadm refuses a loopback address. This one is reserved for documentation, and is never used.
NODE_ADDRESS = "192.0.2.1"
PKI = Path("etc/kubernetes/pki")
CERTIFICATES = "etcd-server", "etcd-peer", "etcd-healthcheck-client", "apiserver-etcd-client"


def create_node(root: Path, first: Path) -> list[str]:
    """Fills the root directory of a node, with the CA of the first. Returns the flags of etcd."""
    version = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    node = {
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": NODE_ADDRESS},
        "nodeRegistration": {"name": root.name, "criSocket": "unix:///absent.sock"},
    }
    cluster = {"kind": "ClusterConfiguration", "kubernetesVersion": f"v{VERSION}"}
    (root / PKI / "etcd").mkdir(parents=True)
    documents = json.dumps(version | node), json.dumps(version | cluster)
    (root / "kubeadm.yaml").write_text("\n---\n".join(documents))
    if root == first:
        run_phase(root, "certs", "etcd-ca")
    else:
        for file in (first / PKI / "etcd").glob("ca.*"):
            shutil.copy(file, root / PKI / "etcd")
    for certificate in CERTIFICATES:
        run_phase(root, "certs", certificate)
    run_phase(root, "etcd", "local")
    manifest = (root / "etc/kubernetes/manifests/etcd.yaml").read_text()
    return re.findall(r"^ +- (--.+)$", manifest, re.MULTILINE)


def run_phase(root: Path, *phase: str) -> None:
    """Runs kubeadm without a network, and with `root` as its root directory."""
    directory = install.once("kubeadm", install.conda, f"kubernetes-node={VERSION}", "kubeadm")
    arguments = "--rootfs=.", "init", "phase", *phase, "--config=kubeadm.yaml"
    isolated = *go_tests.ISOLATED, go_tests.WITH_LOOPBACK, "-"
    install.build(*isolated, directory / "kubeadm", *arguments, env={}, cwd=root)
