"""Example: keys, watches, leases, locks and transactions. docs/develop/python.md explains it.

Start a machine with `etcd`. Then install the library, and run this:

    pip install etcd-sdk-python protobuf
    python example.py

For a cluster with TLS and users:

    export ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 CA_FILE=ca.crt TOKEN_FILE=token
"""

import os
import time
from pathlib import Path

from pyetcd import Endpoint
from pyetcd import MultiEndpointEtcd3Client as Client
from pyetcd.events import DeleteEvent
from pyetcd.exceptions import ConnectionFailedError, NoServerAvailableError


def connect() -> Client:
    tls = None
    if ca_file := os.environ.get("CA_FILE"):
        tls = Client.get_secure_creds(ca_file)

    # Without pings, a watch would not notice that its machine has lost power.
    pings = [("grpc.keepalive_time_ms", 10_000), ("grpc.http2.max_pings_without_data", 0)]
    endpoints = []
    for address in os.environ.get("ENDPOINTS", "127.0.0.1:2379").split(","):
        host, port = address.rsplit(":", 1)
        endpoints.append(
            Endpoint(host, port, secure=tls is not None, creds=tls, time_retry=10, opts=pings)
        )

    client = Client(endpoints, timeout=10, failover=True)
    if token_file := os.environ.get("TOKEN_FILE"):
        client.metadata = [("token", Path(token_file).read_text().strip())]
    return client


def put_and_get(client: Client) -> None:
    client.put("/shop/db", "10.0.0.5")
    value, _ = client.get("/shop/db")
    print("/shop/db is", value.decode())


def watch(client: Client) -> None:
    revision = client.get_prefix_response("/shop/stock/").header.revision

    # These changes happen before the watch starts.
    client.put("/shop/stock/apples", "5")
    client.delete("/shop/stock/apples")

    while True:
        try:
            events, cancel = client.watch_prefix("/shop/stock/", start_revision=revision + 1)
            for event in events:
                revision = event.mod_revision
                if isinstance(event, DeleteEvent):
                    print(event.key.decode(), "was deleted")
                    cancel()
                    return
                print(event.key.decode(), "was set to", event.value.decode())
        except (ConnectionFailedError, NoServerAvailableError):
            time.sleep(1)


def register(client: Client) -> None:
    lease = client.lease(15)
    client.put("/shop/workers/a", "10.0.0.7", lease=lease)
    if lease.refresh()[0].TTL == 0:
        raise RuntimeError("the lease has expired")
    print("workers with the lease:", client.get_prefix_response("/shop/workers/").count)

    lease.revoke()
    print("workers without it:", client.get_prefix_response("/shop/workers/").count)


def write_report(client: Client) -> None:
    lock = client.lock("report", ttl=15)
    lock.acquire(timeout=None)
    try:
        for page in (1, 2):
            lock.refresh()
            if not lock.is_acquired():
                raise RuntimeError("the lock was lost")
            print(f"writing page {page} with fencing token {lock.revision}")
    finally:
        lock.release()


def switch_database(client: Client) -> None:
    old, metadata = client.get("/shop/db")
    txn = client.transactions
    for attempt in (1, 2):
        succeeded, _ = client.transaction(
            compare=[txn.mod("/shop/db") == metadata.mod_revision],
            success=[txn.put("/shop/db", "10.0.0.6"), txn.put("/shop/standby", old)],
            failure=[],
        )
        print(f"attempt {attempt} succeeded: {succeeded}")


if __name__ == "__main__":
    with connect() as client:
        put_and_get(client)
        watch(client)
        register(client)
        write_report(client)
        switch_database(client)
