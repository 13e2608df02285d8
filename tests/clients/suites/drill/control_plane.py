"""An API server, and a controller manager that turns Deployments into Pods."""

import json
from pathlib import Path
from typing import Any

from kubernetes.apiserver import SERVER_PACKAGE, TOKEN, ApiServer
from support import install, processes

from .members import Members

CONTROLLER = "kube-controller-manager"
CONTROLLERS = "deployment,replicaset,serviceaccount"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
PODS = "/api/v1/namespaces/default/pods"
REPLICAS = 3
AUDIT_RULE = {"level": "Metadata", "resources": [{"group": "apps", "resources": ["deployments"]}]}


class ControlPlane:
    def __init__(self, members: Members) -> None:
        policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [AUDIT_RULE]}
        Path("audit.json").write_text(json.dumps(policy))
        flags = {
            "etcd-servers": ",".join(f"https://{it.address}" for it in members.machines),
            "etcd-cafile": members.pki / "etcd/ca.crt",
            "etcd-certfile": members.pki / "apiserver-etcd-client.crt",
            "etcd-keyfile": members.pki / "apiserver-etcd-client.key",
            "audit-policy-file": "audit.json",
            "audit-log-path": "audit.log",
        }
        self.api = ApiServer("apiserver", members, watch_cache=True, more_flags=flags)
        self.controller = processes.start("controller", controller_command(self.api.port))

    def get(self, path: str) -> Any:
        assert self.controller.poll() is None, "the controller exited: see controller.log"
        status, text = self.api.send("GET", path)
        assert status == 200, f"{path}: {status} {text}"
        return json.loads(text)

    def deploy(self, name: str) -> None:
        """Creates a Deployment, and waits until the controller has created and seen its Pods."""
        labels = {"app": name}
        container = {"name": name, "image": "never-pulled"}
        pod = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": pod}
        deployment = {"metadata": {"name": name}, "spec": spec}
        status, text = self.api.send("POST", DEPLOYMENTS, deployment)
        assert status == 201, text
        # After an outage, the controller waits up to a minute between its attempts.
        processes.wait_for(
            f"the Pods of {name}",
            lambda: self.get(f"{DEPLOYMENTS}/{name}")["status"].get("replicas") == REPLICAS,
            limit_s=240,
        )
        assert len(self.get(f"{PODS}?labelSelector=app={name}")["items"]) == REPLICAS

    def controller_lists(self) -> int:
        """Returns how often the controller has listed the Deployments, also as a streaming list."""
        # The last line may be incomplete.
        events = map(json.loads, Path("audit.log").read_text().split("\n")[:-1])
        return sum(
            (event["verb"] == "list" or "sendInitialEvents=true" in event["requestURI"])
            and event.get("userAgent", "").startswith(CONTROLLER)
            and event.get("responseStatus", {}).get("code") == 200
            for event in events
        )


def controller_command(port: int, controllers: str = CONTROLLERS) -> list[str | Path]:
    cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": "cert.pem"}
    config = {
        "clusters": [{"name": "drill", "cluster": cluster}],
        "users": [{"name": "drill", "user": {"token": TOKEN}}],
        "contexts": [{"name": "drill", "context": {"cluster": "drill", "user": "drill"}}],
        "current-context": "drill",
    }
    Path("kubeconfig").write_text(json.dumps(config))
    return [
        install.once(CONTROLLER, install.conda, SERVER_PACKAGE, CONTROLLER) / CONTROLLER,
        "--kubeconfig=kubeconfig",
        f"--controllers={controllers}",
        "--secure-port=0",
        # An elected controller exits while the API server is down, and would lose its revisions.
        "--leader-elect=false",
    ]
