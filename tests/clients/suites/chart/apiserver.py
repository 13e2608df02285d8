"""A real API server accepts the chart, and upgrades keep its Secrets. No pod runs."""

import json
import shutil
from pathlib import Path

from kubernetes.apiserver import TOKEN, ApiServer, prepare
from support import install
from support.cluster import Cluster
from support.processes import wait_for
from support.report import Report

from .helm import (
    CHART,
    NAME,
    NAMESPACE,
    ROOT,
    Manifest,
    Object,
    helm,
    parse,
    values_file,
)
from .lint import VARIANTS

OPERATOR = "github.com/prometheus-operator/prometheus-operator@v0.85.0"
KINDS = "podmonitors", "prometheusrules"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
VALUES: Object = {
    "auth": {"users": {"shop": {"read": ["/shop"]}, "own": {}}},
    "monitoring": {"podMonitor": True, "rules": True},
}


def run(report: Report) -> None:
    server = start()
    with report.step("the API server accepts all objects, and their pods as restricted"):
        for values in VARIANTS:
            for it in Manifest(values).objects:
                create(server, it, "&dryRun=All")
                if "template" in it.get("spec", {}):
                    create(server, pod_of(it), "&dryRun=All")

    with report.step("the API server accepts the mirror for kubeadm"):
        [pod] = parse((ROOT / "ops/kubeadm-mirror.yaml").read_text())
        system = "/api/v1/namespaces/kube-system"
        post(server, f"{system}/serviceaccounts", {"metadata": {"name": "default"}})
        post(server, f"{system}/pods?fieldValidation=Strict&dryRun=All", pod)

    with report.step("an installation uses a Secret that exists"):
        own: Object = {"metadata": {"name": f"{NAME}-user-own"}, "data": {"password": "b3du"}}
        post(server, f"{CORE}/secrets", own)
        deploy("install", VALUES, refusal="kubectl annotate")
        own["metadata"]["annotations"] = {"helm.sh/resource-policy": "keep"}
        replace_secret(server, own)
        deploy("install", VALUES)
        installed = secrets(server)
        assert len(installed) == 4 and installed[f"{NAME}-user-own"] == own["data"]

    with report.step("upgrades, a rollback and a new installation keep the Secrets"):
        deploy("upgrade", VALUES | {"image": {"repository": "etcd", "tag": "next"}})
        deploy("upgrade", {})
        helm("rollback", NAME, "1", "--no-hooks")
        helm("uninstall", NAME, "--no-hooks")
        deploy("install", VALUES)
        assert secrets(server) == installed

    with report.step("an upgrade keeps a password that was replaced"):
        changed = json.loads(server.send("GET", f"{CORE}/secrets/{NAME}-user-shop")[1])
        del changed["metadata"]["resourceVersion"]
        changed["data"]["password"] = "bmV3"
        replace_secret(server, changed)
        deploy("upgrade", VALUES)
        assert secrets(server) == installed | {f"{NAME}-user-shop": changed["data"]}

    with report.step("a restore does not stop a running cluster"):
        deploy("upgrade", VALUES | {"restoreFrom": "/backups"}, refusal="uninstall it first")

    with report.step("a rendered chart cannot replace a Secret"):
        other = Manifest({}).find("Secret", f"{NAME}-tls")
        status, text = server.send("PUT", f"{CORE}/secrets/{NAME}-tls", other)
        assert status == 422 and "immutable" in text, text

    with report.step("an upgrade does not replace a lost Secret of the machines"):
        assert server.send("DELETE", f"{CORE}/secrets/{NAME}-tls")[0] == 200
        deploy("upgrade", VALUES, refusal=f"cannot find the Secret {NAME}-tls")


def start() -> ApiServer:
    """Starts a server that has the operator's kinds, and a namespace for restricted pods."""
    prepare()
    kinds = install.once("prometheus-operator", download_kinds, OPERATOR)
    server = ApiServer("apiserver", Cluster(size=1), watch_cache=True)
    address = {"server": f"https://127.0.0.1:{server.port}", "certificate-authority": "cert.pem"}
    config = {
        "clusters": [{"name": "test", "cluster": address}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    Path("kubeconfig").write_text(json.dumps(config))
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    post(server, "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
    post(server, f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})
    for file in kinds.glob("*.yaml"):
        [kind] = parse(file.read_text())
        post(server, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", kind)
    paths = [f"/apis/monitoring.coreos.com/v1/{kind}" for kind in KINDS]
    wait_for("the kinds", lambda: all(server.send("GET", path)[0] == 200 for path in paths))
    return server


def download_kinds(directory: Path, module: str) -> None:
    source = Path(json.loads(install.fetch("go", "mod", "download", "-json", module))["Dir"])
    for kind in KINDS:
        file = source / f"example/prometheus-operator-crd/monitoring.coreos.com_{kind}.yaml"
        shutil.copyfile(file, directory / f"{kind}.yaml")


def post(server: ApiServer, path: str, body: Object) -> None:
    status, text = server.send("POST", path, body)
    assert status == 201, f"{path}: {text}"


def create(server: ApiServer, it: Object, query: str = "") -> None:
    group = "/api/v1" if it["apiVersion"] == "v1" else f"/apis/{it['apiVersion']}"
    path = f"{group}/namespaces/{NAMESPACE}/{it['kind'].lower()}s"
    post(server, f"{path}?fieldValidation=Strict{query}", it)


def replace_secret(server: ApiServer, secret: Object) -> None:
    assert server.send("DELETE", f"{CORE}/secrets/{secret['metadata']['name']}")[0] == 200
    post(server, f"{CORE}/secrets", secret)


def pod_of(owner: Object) -> Object:
    """Returns a pod as the controller makes it. Only a pod is validated in full."""
    template = owner["spec"]["template"]
    names = [it["metadata"]["name"] for it in owner["spec"].get("volumeClaimTemplates", [])]
    claims = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
    spec = template["spec"] | {"volumes": template["spec"]["volumes"] + claims}
    metadata = template["metadata"] | {"name": "pod"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def deploy(verb: str, values: Object, refusal: str = "") -> None:
    # Helm would wait for the job.
    helm(verb, NAME, CHART, values_file(values), "--no-hooks", refusal=refusal)


def secrets(server: ApiServer) -> Object:
    _, text = server.send("GET", f"{CORE}/secrets?fieldSelector=type%3DOpaque")
    return {it["metadata"]["name"]: it["data"] for it in json.loads(text)["items"]}
