"""A kube-apiserver on loopback, and a client for the ConfigMaps of its default namespace."""

import http.client
import json
import secrets
import ssl
import threading
from pathlib import Path
from urllib.parse import urlencode

from support import install, processes
from support.loopback import free_port

VERSION = "1.34.3"
SERVER_PACKAGE = f"kubernetes-server={VERSION}"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
TOKEN = secrets.token_hex()
HEADERS = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}


def prepare():
    """Installs the program, and links it into the working directory, beside its credentials."""
    directory = install.once("kubernetes", install.conda, SERVER_PACKAGE, "kube-apiserver")
    Path("kube-apiserver").symlink_to(directory / "kube-apiserver")
    Path("tokens.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
    certificate = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=test"
    install.fetch("openssl", *certificate.split(), "-addext", "subjectAltName=IP:127.0.0.1")


class ApiServer:
    def __init__(self, name, cluster, watch_cache, compaction_interval="0", more_flags=None):
        self.name, self.port, self.thread = name, free_port(), threading.local()
        self.tls = ssl.create_default_context(cafile="cert.pem")
        flags = {
            "etcd-servers": ",".join(f"http://{machine.address}" for machine in cluster.machines),
            "etcd-compaction-interval": compaction_interval,
            "watch-cache": watch_cache,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "secure-port": self.port,
            # The reconciler rejects loopback addresses.
            "endpoint-reconciler-type": "none",
            "tls-cert-file": "cert.pem",
            "tls-private-key-file": "key.pem",
            "token-auth-file": "tokens.csv",
            "authorization-mode": "RBAC",
            "service-account-issuer": f"https://127.0.0.1:{self.port}",
            "service-account-key-file": "key.pem",
            "service-account-signing-key-file": "key.pem",
            **(more_flags or {}),
        }
        self.arguments = [f"--{flag}={value}" for flag, value in flags.items()]
        self.start()

    def start(self):
        """Starts the process, also after it was killed, and waits until it is ready."""
        self.process = processes.start(self.name, ["./kube-apiserver", *self.arguments])
        for path in "/readyz", "/api/v1/namespaces/default":
            processes.wait_for(path, lambda: self.send("GET", path)[0] == 200, limit_s=180)

    def connect(self, timeout=70):
        assert self.process.poll() is None, f"kube-apiserver exited: see {self.name}.log"
        return http.client.HTTPSConnection(
            "127.0.0.1", self.port, timeout=timeout, context=self.tls
        )

    def send(self, method, path, body=None):
        """Returns status and text. Each thread keeps its connection until a request fails."""
        connection = vars(self.thread).pop("connection", None) or self.connect()
        connection.request(method, path, body and json.dumps(body).encode(), HEADERS)
        response = connection.getresponse()
        text = response.read().decode()
        self.thread.connection = connection
        if response.status >= 500 or response.status == 429:
            raise http.client.HTTPException(f"{response.status} {text}")
        return response.status, text

    def call(self, method, name="", body=None, expect=(200, 201), if_repeated=None, **query):
        """Retries after server errors. A write that had taken effect then gets `if_repeated`."""
        path = f"{CONFIG_MAPS}/{name}".rstrip("/") + f"?{urlencode(query)}"
        attempts = 0

        def attempt():
            nonlocal attempts
            attempts += 1
            return self.send(method, path, body)

        status, text = processes.wait_for(f"{method} {path}", attempt)
        repeated = attempts > 1 and status == if_repeated
        assert status in expect or repeated, f"{self.name}: {method} {path}: {status} {text[:500]}"
        return json.loads(text)

    def watch(self, revision):
        """Yields the events after a revision, until the server ends the stream."""
        connection = self.connect(timeout=None)
        connection.request(
            "GET", f"{CONFIG_MAPS}?watch=1&resourceVersion={revision}", None, HEADERS
        )
        response = connection.getresponse()
        assert response.status == 200, f"{self.name}: watch: {response.status} {response.read()}"
        yield from map(json.loads, response)
