"""Uses the client that openapi-python-client has generated. Its argument is the URL of an empty machine."""

import json
import sys
from io import BytesIO

from etcd_v_1_api_client import Client
from etcd_v_1_api_client.api.history import get_history
from etcd_v_1_api_client.api.keys import delete_key, get_key, list_keys, set_key
from etcd_v_1_api_client.api.watches import watch
from etcd_v_1_api_client.models import Entry, Event, SetKeyDataBody
from etcd_v_1_api_client.types import File

client = Client(base_url=sys.argv[1])

# Set and get.
created = set_key.sync_detailed("app/port", client=client, body=SetKeyDataBody(value="80"))
assert created.parsed.new_key, created
set_key.sync("app/port", client=client, body=SetKeyDataBody(value="443", prev_value="80"))
set_key.sync("app/db/name", client=client, body=File(BytesIO(b"a & b")), raw=True, ttl=600)
assert get_key.sync("app/port", client=client).value == "443"

# List a directory, and a subtree.
children = get_key.sync("app", client=client)
assert [child.key for child in children] == ["/app/db", "/app/port"], children
subtree = list_keys.sync_detailed(client=client, prefix="/app/")
entries = [Entry.from_dict(json.loads(line)) for line in subtree.content.splitlines()]
assert [entry.value for entry in entries] == ["a & b", "443"], entries

# Watch from the first write, and then from now.
after = int(created.headers["X-Etcd-Event"])
change = watch.sync("app", client=client, after=after, action="delete,set", timeout=5)
assert change.value == "443", change
assert watch.sync("app", client=client, timeout=0.1) is None

# Delete.
assert delete_key.sync("app/port", client=client).prev_value == "443"
missing = get_key.sync_detailed("app/port", client=client)
assert missing.headers["X-Etcd-Error"] == "key-not-found", missing

# Read the history.
history = get_history.sync_detailed("app/port", client=client)
events = [Event.from_dict(json.loads(line)) for line in history.content.splitlines()]
assert [event.action for event in events] == ["SET", "SET", "DELETE"], events

print("the Python client works")
