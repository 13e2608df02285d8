"""Three processes with the chart's settings: installed, upgraded and lost."""

import base64
import contextlib
import http.client
import json
import shutil
import socket
import ssl
from pathlib import Path
from urllib.parse import quote

from support.processes import wait_for
from support.report import Report

from .helm import NAME, NAMESPACE, Manifest, Object
from .kubelet import Pod

SERVICE = f"{NAME}-client.{NAMESPACE}.svc"
# The exit status of a command during an election.
UNAVAILABLE = 6
ODD_KEY = "/it's $(a) b"
PLAIN: Object = {"tls": {"enabled": False}, "auth": {"enabled": False}}
INSTALLED: Object = {
    "tls": {"extraHosts": ["store.test"]},
    "auth": {"users": {"shop": {"readwrite": ["/shop", "/old"]}, "audit": {"read": ["/shop"]}}},
    "monitoring": {"podMonitor": True},
    "extraArgs": ["--backup-interval=1s"],
}
UPGRADED = INSTALLED | {"auth": {"users": {"shop": {"readwrite": ["/shop", ODD_KEY, "-v3"]}}}}


def run(report: Report) -> None:
    manifest = Manifest(INSTALLED)
    with report.step("a new machine serves no client before authentication is enabled"):
        pods = machines(manifest)
        # Without a password, the init containers get no further than a running cluster.
        for pod in pods:
            (pod.directory / "root-user/password").write_text("")
            pod.start()
        wait_for("the cluster", lambda: all(probe(pod, "readinessProbe") for pod in pods))
        for pod in pods:
            check_closed(pod)
        for pod in pods:
            pod.write_volumes()

    with report.step("three machines pass their probes"):
        wait_until_ready(pods)
        assert len(pods) == 3 and all(probe(pod, "livenessProbe") for pod in pods)

    with report.step("certificates have the names of the services, and peers use TLS"):
        check_tls(pods)

    with report.step("users have their permissions, and no others"):
        run_job(pods)
        assert request(pods[0], "shop", "/v1/keys/shop/a", "value=kept")[0] == 200
        assert request(pods[1], "shop", "/v1/keys/old", "value=1")[0] == 200
        assert request(pods[1], "shop", "/v1/keys/other", "value=1")[0] == 403
        assert request(pods[2], "audit", "/v1/keys/shop/a", "value=1")[0] == 403
        check_data(pods, "audit")

    with report.step("the PodMonitor finds metrics"):
        [endpoint] = manifest.find("PodMonitor")["spec"]["podMetricsEndpoints"]
        wait_for("the metrics", lambda: all(has_metrics(pod, endpoint) for pod in pods))

    with report.step("an upgrade changes permissions, and keeps passwords and data"):
        pods = check_upgrade(pods, manifest.upgraded(UPGRADED))

    with report.step("the job enables authentication again, and corrects a password"):
        other = "--new-password-file=/root-user/password"
        pods[0].execute("etcd", "user", "password", "shop", other)
        pods[0].execute("etcd", "auth", "disable")
        run_job(pods)
        check_data(pods, "shop")

    with report.step("a machine that has lost its volume joins after its removal"):
        lose([pods[0]])
        wait_for("the removal", lambda: remove(pods[0].name, through=pods[1]))
        pods[0].start()
        wait_until_ready(pods)
        check_data(pods, "shop")

    with report.step("a fourth pod gets no vote"):
        fourth = Pod(f"{NAME}-3", manifest, manifest.find("StatefulSet"))
        fourth.start()
        assert fourth.process.wait(60) == 1
        assert "scale back to 3" in Path(f"{fourth.name}.log").read_text()
        assert fourth.name not in pods[0].execute("etcd", "machine", "list")
        lose(pods)

    with report.step("a cluster without TLS and users keeps its data when it gets both"):
        pods = start(Manifest(PLAIN))
        wait_for("the write", lambda: pods[0].execute("etcd", "set", "shop/a", "kept") is not None)
        wait_for("the key", lambda: get(pods[1].port("clients"), "/v1/keys/shop/a")[0] == 200)
        for pod in pods:
            pod.stop()
        pods = start(manifest)
        check_data(pods, "root")
        lose(pods)
        for pod in pods:
            shutil.rmtree(pod.directory)


def machines(manifest: Manifest) -> list[Pod]:
    owner = manifest.find("StatefulSet")
    return [Pod(f"{NAME}-{at}", manifest, owner) for at in range(owner["spec"]["replicas"])]


def start(manifest: Manifest) -> list[Pod]:
    pods = machines(manifest)
    for pod in pods:
        pod.start()
    wait_until_ready(pods)
    return pods


def wait_until_ready(pods: list[Pod]) -> None:
    wait_for("the init containers", lambda: sum(map(Pod.advance, pods)) == len(pods))
    wait_for("readiness", lambda: all(it.advance() and probe(it, "readinessProbe") for it in pods))


def lose(pods: list[Pod]) -> None:
    for pod in pods:
        pod.stop()
        shutil.rmtree(pod.directory / "data/etcd")


def remove(name: str, through: Pod) -> bool:
    """May be repeated, since an attempt during an election can fail with or without effect."""
    if name in through.execute("etcd", "machine", "list"):
        through.execute("etcd", "machine", "remove", name)
    return True


def run_job(pods: list[Pod]) -> None:
    """Runs the job, again if the cluster was unavailable, until all machines have its changes."""
    manifest = pods[0].manifest
    job = Pod("users", manifest, manifest.find("Job", f"{NAME}-users"))

    def has_ended() -> bool:
        if job.process.poll() == UNAVAILABLE:
            job.start()
        return job.process.returncode is not None

    job.start()
    wait_for("the job", has_ended, limit_s=300)
    assert job.process.returncode == 0, "see users.log"
    wait_until_ready(pods)


def get(port: int, path: str) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as server:
        server.request("GET", path)
        response = server.getresponse()
        return response.status, response.read().decode()


def probe(pod: Pod, kind: str) -> bool:
    target = pod.container[kind]["httpGet"]
    return get(pod.port(target["port"]), target["path"])[0] == 200


def has_metrics(pod: Pod, endpoint: Object) -> bool:
    _, metrics = get(pod.port(endpoint["port"]), endpoint["path"])
    return "\netcd_server_has_leader 1" in metrics and "etcd_backup_lag_seconds" in metrics


def request(
    pod: Pod, user: str | None, path: str, body: str | None = None, host: str = SERVICE
) -> tuple[int, str]:
    """Like `send`, but waits for the end of an election."""

    def response() -> tuple[int, str] | None:
        status, text = send(pod, user, path, body, host)
        return None if status in (503, 504) else (status, text)

    return wait_for(f"a response to {path}", response)


def send(pod: Pod, user: str | None, path: str, body: str | None, host: str) -> tuple[int, str]:
    """Sends GET, or POST with a body, as a client that has only the chart's Secrets."""
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    if user:
        login = "{username}:{password}".format_map(pod.manifest.secret(f"{NAME}-user-{user}"))
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    tls = ssl.create_default_context(cadata=pod.manifest.secret(f"{NAME}-tls")["ca.crt"])
    with contextlib.closing(http.client.HTTPConnection(host, 2379)) as server:
        stream = socket.create_connection(("127.0.0.1", pod.port("etcd")), timeout=30)
        server.sock = tls.wrap_socket(stream, server_hostname=host)
        server.request("POST" if body else "GET", path, body, headers)
        response = server.getresponse()
        return response.status, response.read().decode()


def check_closed(pod: Pod) -> None:
    tls = ssl.create_default_context()
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    for port in "clients", "etcd":
        server = http.client.HTTPSConnection("127.0.0.1", pod.port(port), timeout=30, context=tls)
        with contextlib.closing(server):
            server.connect()
            with contextlib.suppress(ssl.SSLError, ConnectionError):
                server.request("GET", "/version")
                raise AssertionError(f"{port} responds with {server.getresponse().status}")


def check_tls(pods: list[Pod]) -> None:
    for pod in pods:
        own = f"{pod.name}.{NAME}.{NAMESPACE}.svc"
        for host in f"{NAME}-client", f"{SERVICE}.cluster.local", own, "store.test":
            assert request(pod, None, "/readyz", host=host)[0] == 200, host
    listed = pods[0].execute("etcd", "machine", "list")
    assert listed.count("https://") == 6, listed


def check_data(pods: list[Pod], user: str) -> None:
    for pod in pods:
        status, text = request(pod, user, "/v1/keys/shop/a")
        assert status == 200 and json.loads(text)["value"] == "kept", text
        assert request(pod, None, "/v1/keys/shop/a")[0] == 401


def roll(old: list[Pod], manifest: Manifest) -> list[Pod]:
    pods = list(old)
    for at, pod in reversed(list(enumerate(machines(manifest)))):
        old[at].stop()
        pods[at] = pod
        pod.start()
        wait_until_ready(pods)
    return pods


def check_upgrade(old: list[Pod], manifest: Manifest) -> list[Pod]:
    pods = roll(old, manifest)
    run_job(pods)
    assert request(pods[0], "shop", f"/v1/keys{quote(ODD_KEY)}", "value=1")[0] == 200
    assert "-v3 and below" in pods[0].execute("etcd", "role", "list")
    assert request(pods[0], "shop", "/v1/keys/old")[0] == 403
    assert request(pods[0], "audit", "/v1/keys/shop/a")[0] == 403
    check_data(pods, "shop")
    assert "changed the password" not in Path("users.log").read_text()
    return pods
