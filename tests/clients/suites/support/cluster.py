"""A cluster of the program under test, on free loopback ports."""

from . import processes
from .loopback import free_port, request
from .processes import wait_for
from .settings import PROGRAM


class Machine:
    def __init__(self, name, flags=(), tls=None):
        self.name, self.flags, self.tls = name, flags, tls
        self.client_port, self.peer_port, self.port = free_port(), free_port(), free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.process = None

    def start(self, peers):
        ports = ["-c", self.client_port, "-s", self.peer_port, "--etcd-port", self.port]
        command = [PROGRAM, "-d", self.name, *ports, "-C", peers, *self.flags]
        self.process = processes.start(self.name, command)

    def request(self, path, body=None):
        return request(self.port, path, body, self.tls)

    def is_healthy(self):
        assert self.process.poll() is None, f"{self.name} exited: see {self.name}.log"
        return self.request("/health")

    def is_leader(self):
        status = self.request("/v3/maintenance/status", {})
        return status.get("leader") == status["header"]["member_id"]


class Cluster:
    def __init__(self, size=3, name="machine", flags=(), tls=None):
        """`tls` is the context of a client, if the flags enable TLS."""
        self.machines = [Machine(f"{name}{number}", flags, tls) for number in range(size)]
        self.start()

    def start(self):
        """Starts the machines that are new or were killed, and waits until all are healthy."""
        peers = ",".join(f"127.0.0.1:{machine.peer_port}" for machine in self.machines)
        for machine in self.machines:
            if not machine.process:
                machine.start(peers)
        for machine in self.machines:
            wait_for(f"{machine.name} to be healthy", machine.is_healthy)

    def leader(self):
        running = [machine for machine in self.machines if machine.process]
        return wait_for("a leader", lambda: next(filter(Machine.is_leader, running), None))

    def kill_leader(self):
        leader = self.leader()
        processes.kill(leader.process)
        leader.process = None

    def call(self, method, **body):
        """Calls a method of the JSON gateway, with retries."""
        return wait_for(method, lambda: self.leader().request(f"/v3/{method}", body))
