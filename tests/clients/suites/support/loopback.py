"""Free ports and JSON requests on 127.0.0.1."""

import contextlib
import http.client
import itertools
import json
import random
import socket

# Below the ephemeral range, so that no outgoing connection takes the port of a killed machine.
CANDIDATES = itertools.count(random.randrange(10_000, 24_000))


def free_port(count=1):
    """Returns the first of `count` consecutive free ports. No port is returned twice."""
    while True:
        ports = list(itertools.islice(CANDIDATES, count))
        with contextlib.suppress(OSError):
            for port in ports:
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
            return ports[0]


def request(port, path, body=None, tls=None):
    """Sends GET, or POST with a body. Raises HTTPException unless the status is 200."""
    if tls:
        server = http.client.HTTPSConnection("127.0.0.1", port, timeout=10, context=tls)
    else:
        server = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    with contextlib.closing(server):
        if body is None:
            server.request("GET", path)
        else:
            server.request("POST", path, json.dumps(body))
        response = server.getresponse()
        if response.status != 200:
            raise http.client.HTTPException(f"{path}: {response.status} {response.read()}")
        return json.load(response)
