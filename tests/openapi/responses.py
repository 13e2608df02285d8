#!/usr/bin/env python3
"""Calls every operation of the OpenAPI description, and checks the responses of real machines against it.

usage: ETCD_BIN=target/debug/etcd tests/openapi/responses.py
"""

import base64
import contextlib
import http.client
import json
import socket
import tempfile
from pathlib import Path
from urllib.parse import quote, unquote, urlencode

from description import Node, Response, operations
from machine import TIMEOUT_SECONDS, Machine, running, served, wait_for

OPERATIONS = operations()
# Their streams do not end, so only so many lines are read.
ENDLESS = {"streamCommits": 12, "streamFeed": 12, "streamPulse": 1}
# They succeed only with a damaged sealed file.
ONLY_REFUSED = {"getDamage", "dropDamagedHistory"}
SERVER_SENT_EVENTS = {"Accept": "text/event-stream"}

succeeded: set[str] = set()
# The operations with each field that has had an effect on them.
effective: set[tuple[str, str]] = set()


class Client:
    """Sends requests as a generated client would, and checks each response."""

    def __init__(self, machine: Machine, *, is_admin: bool = False, headers: dict[str, str] | None = None) -> None:
        self.machine = machine
        self.is_admin = is_admin
        self.headers = headers or {}

    def with_headers(self, headers: dict[str, str]) -> "Client":
        return Client(self.machine, is_admin=self.is_admin, headers=self.headers | headers)

    def call(self, name: str, *parts: str, status: int = 200, body: bytes | None = None, **fields: object) -> Response:
        """Calls an operation with the parameters of its path. `from_` stands for the field `from`."""
        operation = OPERATIONS[name]
        form = {field.rstrip("_"): json.dumps(it) if isinstance(it, bool) else it for field, it in fields.items()}
        values = iter(parts)
        target = "/".join(quote(next(values), safe="") if "{" in it else it for it in operation.path.split("/"))
        if operation.method in ("GET", "DELETE") or body is not None:
            target += "?" + urlencode(form, doseq=True)
        else:
            body = urlencode(form, doseq=True).encode()

        response = self.send(operation.method, target, body, ENDLESS.get(name) if status == 200 else None)
        try:
            assert response.status == status, f"expected status {status}"
            operation.check(response)
        except Exception as error:
            raise AssertionError(f"{operation.method} {target} {body!r}: {response}") from error

        if status < 300:
            succeeded.add(name)
            ignored = response.headers.get("x-etcd-ignored", "").split(", ")
            effective.update((name, field) for field in form if field not in ignored)
        return response

    def send(self, method: str, target: str, body: bytes | None, lines: int | None = None) -> Response:
        connection = http.client.HTTPConnection("127.0.0.1", self.machine.port, timeout=TIMEOUT_SECONDS)
        if self.is_admin:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(TIMEOUT_SECONDS)
            connection.sock.connect(str(self.machine.directory / "admin.sock"))
        with contextlib.closing(connection):
            connection.request(method, target, body, self.headers)
            response = connection.getresponse()
            content = b"".join(response.readline() for _ in range(lines)) if lines else response.read()
        return Response(response.status, {name.lower(): text for name, text in response.getheaders()}, content)

    def first(self, name: str, *parts: str, **fields: Node) -> Node:
        """Returns the first JSON document of the response."""
        return self.call(name, *parts, **fields).documents()[0]


def main() -> None:
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        flags = ["--backup-to", str(folder / "backups"), "--auto-compaction-retention", "1h"]
        with running(folder / "one", *flags) as machine:
            client = Client(machine)
            write_keys(client)
            read_keys(client)
            watch_keys(client)
            resume_streams(client)
            read_history(client)
            undo_changes(client)
            erase_values(client)
            set_quotas(client)
            monitor(client)
            change_cluster(client, folder)
            manage_accounts(client)
        administer(folder)
        mirror(folder)
    read_replay()

    assert set(OPERATIONS) - succeeded == ONLY_REFUSED, f"not called: {set(OPERATIONS) - succeeded - ONLY_REFUSED}"
    check_fields_of_reads()
    print(f"{len(OPERATIONS)} operations respond as described")


def check_fields_of_reads() -> None:
    """The tests in Rust check the fields of writes."""
    unused = []
    for name, operation in OPERATIONS.items():
        for parameter in operation.parameters:
            if operation.method == "GET" and parameter["in"] == "query" and (name, parameter["name"]) not in effective:
                unused.append(f"{name}.{parameter['name']}")
    assert not unused, f"not sent, or ignored by the machine: {unused}"


def write_keys(client: Client) -> None:
    assert client.first("setKey", "app/port", value="80")["key"] == "/app/port"
    client.call("setKeyByPost", "/app/port", value="443", prevValue="80")
    client.call("setKey", "app/db/name", value="shop", ttl=600, prevExist=False)
    client.call("setKey", "app/db/name", refresh=True, ttl=900)
    client.call("setKey", "app/logo", raw=True, body=b"\x00\xff")
    client.call("testAndSet", "app/port", value="80", prevValue="443")
    client.call("testAndSetByPost", "app/port", value="81", prevValue="80")
    client.call("testAndSet", "app/port", value="80", prevValue="443", status=400)
    client.call("testAndSet", "none", value="1", prevValue="2", status=404)
    client.call("setKey", "_etcd/a", value="1", status=403)
    client.call("setKey", "a", body=b'{"value": 1}', status=415)
    client.with_headers({"If-None-Match": "*"}).call("setKey", "app/port", value="1", status=412)

    once = client.with_headers({"Idempotency-Key": "first"})
    once.call("setKey", "old/a/b", value="1")
    assert "x-etcd-replayed" in once.call("setKey", "old/a/b", value="1").headers
    once.call("setKey", "old/a/b", value="2", status=409)

    client.call("setKey", "old/c", value="1")
    client.call("deleteKey", "old/a/b", prevValue="1")
    assert "x-etcd-hint" in client.call("deleteKey", "old/a", status=400).headers
    client.call("deleteKey", "old/a", dir=True)
    client.call("deleteKey", "old", recursive=True)
    client.call("deleteKey", "old", status=404)

    client.call("setExactKey", exact="service/web", value="1")
    client.call("setExactKeyByPost", exact="service/web", value="2", prevValue="1")
    client.call("deleteExactKey", exact="service/web")


def read_keys(client: Client) -> None:
    client.call("getKey", "app/db/name", stale=True, timeout=5)
    client.call("getKey", "/", exact="/app/port", min_index=1, at=3)
    client.call("getKey", "app", limit=1, start="db")
    client.call("getKey", "app/port", raw=True)
    client.call("getKey", "app/logo", raw=True)
    client.call("getKey", "app", recursive=True, match="PORT", ignore_case=True, leases=True)
    client.call("getKey", "app", recursive="True", children=True)
    client.call("getKey", "", prefix="/app/", unknown="1")
    client.call("getKey", "none", status=404)
    client.call("getKey", "", prefix="/app/", min_index=10**9, timeout=0.01, status=503)
    client.with_headers({"If-None-Match": "*"}).call("getKey", "app/port", status=304)
    client.with_headers({"If-Match": '"a"'}).call("getKey", "app/port", status=412)

    client.call("listKeys", prefix="/app/", match="PORT", ignore_case=True, leases=True, stale=True, timeout=5)
    page = client.call("listKeys", prefix="/app/", limit=1, min_index=1)
    client.call("listKeys", prefix="/app/", start=unquote(page.headers["x-etcd-next"]), at=page.headers["x-etcd-index"])

    client.call("listDirectory", "app", stale=True, timeout=5)
    client.call("listDirectory", "/", exact="/app", limit=1, start="db", at="-0s", min_index=1)
    client.call("listDirectory", "none", status=404)


def watch_keys(client: Client) -> None:
    client.call("setKey", "brief", value="1", ttl=1)
    assert client.first("watch", "brief", after=0, action="expire")["action"] == "DELETE"
    client.call("watchByPost", "app", index=1)
    client.call("watch", "/", exact="/app", index=1, children=True)
    client.call("watch", "/", prefix="/app", timeout=0.1, status=204)
    client.call("watch", "/", after=0, stream=True, bookmarks=True, timeout=1)
    client.call("watch", "/", index=10**9, stream=True, bookmarks=True, timeout=0.1)
    client.with_headers(SERVER_SENT_EVENTS).call("watch", "app", after=0, timeout=0.1)

    client.call("getKey", "app", recursive=True, stream=True, bookmarks=True, timeout=1)
    client.call("getKey", "app", recursive=True, stream=True, after=0, action="set", timeout=1)
    client.with_headers(SERVER_SENT_EVENTS).call("getKey", "app", recursive=True, timeout=1)

    client.call("streamCommits", after="", timeout=5)
    client.call("streamCommits", start="3", prefix="/", timeout=5)
    client.call("streamFeed", after="", start="3", prefix="/", timeout=5)
    client.call("streamPulse", prefix="/app", timeout=5)
    client.with_headers(SERVER_SENT_EVENTS).call("streamPulse", exact="")


def resume_streams(client: Client) -> None:
    cluster = client.call("getKey", "app").headers["x-etcd-cluster-id"]
    for name, own in (("watch", {}), ("getKey", {"recursive": True})):
        fields: dict[str, Node] = {**own, "stream": True, "timeout": 1}
        stream = client.call(name, "app", after=0, cluster=cluster, caught_up=True, **fields)
        assert stream.documents()[-1]["action"] == "CAUGHT_UP"
        client.call(name, "app", after=0, cluster="other", status=410, **fields)
        client.call(name, "app", after=10**9, status=410, **fields)

    client.call("watch", "app", index=10**9, stream=True, caught_up=True, timeout=0.1)
    assert "x-etcd-event" not in client.call("watch", "app", index=10**9, timeout=0, status=204).headers


def read_history(client: Client) -> None:
    client.call("getHistory", "/", exact="", recursive=True, detail=True, stale=True, timeout=5)
    client.call("getHistory", "/", prefix="/app", from_=1, to=5, reverse=True, limit=2, min_index=1)
    client.call("getHistory", "/", pattern=["/app/*", "/old/**"], by="alice")
    client.call("getDiff", "/", exact="/app", from_=3, stale=True, timeout=5)
    client.call("getDiff", "/", prefix="/app", from_=0, to=4, min_index=1)
    client.call("getDiff", "app", status=400)
    client.call("getTimeline", prefix="/app", limit=3, stale=True, timeout=5)
    client.call("getTimeline", exact="", min_index=1)
    client.call("getTop", "/", exact="/app", from_=1, to=5, limit=3, sort="bytes", depth=1, stale=True, timeout=5)
    client.call("getTop", "/", prefix="/a", min_index=1)
    client.call("listLog", before="5.0", limit=2, prefix="/app", result="done", stale=True, timeout=5)
    client.call("listLog", after=0, by="alice", min_index=1)
    client.call("getProjections", "3", status=404)
    client.call("getState", at=4, stale=True, timeout=5)
    client.call("getState", min_index=1)
    client.call("decodeValue", value='{"password": "a"}')
    client.call("decodeValue", from_="a\nb", to="a\nc", show_secrets=True)


def read_replay() -> None:
    with served(Path(__file__).parents[2] / "examples/logs/lock.jsonl") as replay:
        client = Client(replay)
        for row in client.call("listLog").documents()[:-1]:
            client.call("getProjections", row["point"])


def undo_changes(client: Client) -> None:
    plan = client.first("undo", "app", at=3, dry_run=True)["plan"]
    client.call("undo", "app", at=3, plan=plan)
    client.call("undo", "app", at=4, plan=plan, status=409)
    client.call("undo", "app", at=5, dry_run=True)
    client.call("undo", "/", key=["/app/port", "/app/db"], at=5, ttl="drop")

    overwritten = client.first("setKey", "app/name", value="first")["index"]
    client.call("setKey", "app/name", value="second")
    lines = client.call("undo", "app", from_=overwritten, to=overwritten, dry_run=True).documents()
    assert lines[1]["conflict"] == "changed"
    assert client.first("undo", "app", from_=overwritten, to=overwritten)["conflicts"]


def erase_values(client: Client) -> None:
    client.call("erase", "/", prefix="/app/", dry_run=True)
    client.call("erase", "app/port")
    client.call("getKey", "app/port", at=3, status=410)
    assert "erased" in client.first("getHistory", "app/port")
    client.call("getKey", "app", at=3)
    client.call("listDirectory", "app", at=3)
    client.call("getDiff", "app", from_=3, to=4)
    client.call("watch", "app/port", index=4)

    client.call("listRetention")
    client.call("setRetention", prefix="/a/", seconds=3600)
    client.call("setRetentionByPost", prefix="/b/", seconds=3600)
    client.call("setRetention", prefix="/a/b/", seconds=7200, status=409)
    client.call("listRetention", timeout=5)
    client.call("removeRetention", prefix="/a/")
    client.call("removeRetention", prefix="/a/", status=404)


def set_quotas(client: Client) -> None:
    client.call("listQuotas", "/", stale=True)
    client.call("setQuota", "small", bytes="1")
    client.call("setQuotaByPost", "app", bytes="1MiB")
    client.call("setKey", "small/a", value="too much", status=507)
    client.call("listQuotas", "/", min_index=1, timeout=5)
    client.call("removeQuota", "small")
    client.call("removeQuota", "small", status=404)


def monitor(client: Client) -> None:
    for name in ("getLeader", "getLeaderUnversioned", "getVersion", "getDescription", "getMetrics"):
        client.call(name)
    client.call("checkLiveness")
    client.call("checkLivenessByName")
    client.call("getHealth", serializable=True, exclude="NOSPACE", timeout=5)
    client.call("getHealth", timeout="never", status=400)
    client.call("checkReadiness", exclude="disk_room", verbose=True, timeout=5)
    for check in OPERATIONS["runCheck"].parameters[0]["schema"]["enum"]:
        client.call("runCheck", check, exclude="disk_room", verbose=True, timeout=5)
    client.call("runCheck", "none", status=404)
    client.call("getMirror", status=404)


def change_cluster(client: Client, folder: Path) -> None:
    with running(folder / "two", "--replica", "-C", f"127.0.0.1:{client.machine.peer_port}"):
        client.call("listMachines", timeout=5)
        client.call("listMachines", detail=True, verbose=True)
        client.call("moveLeader", "two", status=409)
        client.call("promoteMachine", "two", status=204)
        client.call("moveLeader", "one", status=204)
        client.call("removeMachine", "two", status=204)
        client.call("removeMachine", "none", status=404)
        added = client.first("addMachine", peerUrl="127.0.0.1:1", role="replica", timeout=5)
        client.call("addMachine", peerUrl="127.0.0.1:1", status=409)
        client.call("removeMachine", added["id"], status=204)


def manage_accounts(client: Client) -> None:
    client.call("whoami")
    client.call("setAuthentication", enabled=True, status=409)
    client.call("addUser", "root", password="first")
    client.call("setPassword", "root", password="secret")
    client.call("addUser", "alice")
    for suffix, role in (("", "dev"), ("ByPost", "a/b")):
        client.call(f"addRole{suffix}", role)
        client.call(f"grantPermission{suffix}", role, right="read", key="/app")
        client.call(f"grantRole{suffix}", "alice", role)
    token = client.first("addToken", user="alice", ttl=600)
    client.call("setAuthentication", enabled=True)

    client.call("getKey", "app", status=401)
    alice = client.with_headers({"Authorization": f"Bearer {token['token']}"})
    alice.call("whoami")
    alice.call("getKey", "other", status=403)
    for name, operation in OPERATIONS.items():
        if operation.is_open and "{" not in operation.path:
            client.call(name)

    root = client.with_headers({"Authorization": "Basic " + base64.b64encode(b"root:secret").decode()})
    root.call("removeToken", token["key"].rpartition("/")[2])
    root.call("revokePermission", "dev", key="/app")
    root.call("revokeRole", "alice", "dev")
    root.call("removeRole", "dev")
    root.call("removeUser", "alice")
    root.call("removeUser", "alice", status=404)
    root.call("getHistory", "/", recursive=True)
    root.call("setAuthenticationByPost", enabled=False)


def administer(folder: Path) -> None:
    with running(folder / "secure", "--peer-auto-tls") as machine:
        for client, status in ((Client(machine), 403), (Client(machine, is_admin=True), 200)):
            client.call("backUp", to=str(folder / "backup"), status=status)
            client.call("rotateAuthority", status=status)
            client.call("getDebugState", status=status)

        admin = Client(machine, is_admin=True)
        admin.call("getDamage", status=409)
        admin.call("dropDamagedHistory", to=1, status=409)
        admin.call("listMachines", detail=True, verbose=True)


def mirror(folder: Path) -> None:
    """The source is another machine, which serves the etcd v3 API."""
    with running(folder / "source") as source:
        Client(source).call("setKey", "a", value="1")
        with running(folder / "mirror", "--mirror", source.url) as machine:
            client = Client(machine)
            wait_for("the first copy", lambda: client.first("getMirror", timeout=5)["state"] == "following")
            copied = client.first("getMirror")["revision"]
            Client(source).call("setKey", "a", value="2")
            wait_for("the change", lambda: client.first("getMirror")["revision"] > copied)

            client.call("verifyMirror")
            client.call("getMirror")
            client.call("listMachines", detail=True, verbose=True)
            client.call("getHistory", "a", from_=0)
            client.call("getTop", "/")
            client.call("undo", "a", at=f"rev:{copied}", dry_run=True)
            client.call("setKey", "a", value="3", status=403)


if __name__ == "__main__":
    main()
