"""Several addresses for one machine, of which one fails in the middle of a response."""

import contextlib
import socket
import threading
from collections.abc import Callable


class Relays:
    """The first relay that should pass `marker` to a client closes its port and its connections."""

    def __init__(self, port: int, marker: bytes) -> None:
        self.port = port
        self.marker = marker
        self.has_failed = False
        self.addresses = [self.start_relay(), self.start_relay()]

    def start_relay(self) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        in_background(self.accept, listener)
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def accept(self, listener: socket.socket) -> None:
        sockets = [listener]
        while True:
            client, _ = listener.accept()
            sockets.append(client)
            machine = socket.create_connection(("127.0.0.1", self.port))
            in_background(self.pass_requests, client, machine)
            in_background(self.pass_responses, machine, client, sockets)

    def pass_requests(self, client: socket.socket, machine: socket.socket) -> None:
        while data := client.recv(65536):
            machine.sendall(data)
        machine.shutdown(socket.SHUT_RDWR)

    def pass_responses(
        self, machine: socket.socket, client: socket.socket, sockets: list[socket.socket]
    ) -> None:
        while data := machine.recv(65536):
            if self.marker in data and not self.has_failed:
                self.has_failed = True
                client.sendall(data[: data.index(self.marker)])
                shut_down(sockets)
                return
            client.sendall(data)


def shut_down(sockets: list[socket.socket]) -> None:
    for each in sockets:
        with contextlib.suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)


def in_background(function: Callable[..., None], *arguments: object) -> None:
    """Runs a function in a thread, until it returns or one of its sockets is closed."""

    def run() -> None:
        with contextlib.suppress(OSError):
            function(*arguments)

    threading.Thread(target=run, daemon=True).start()
