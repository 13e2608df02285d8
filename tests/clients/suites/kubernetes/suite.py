"""Two Kubernetes API servers store ConfigMaps in three machines, whose leader is killed.

`cached` has the default watch cache, which depends on progress notifications. `direct` has none,
so each of its pages and watches reaches the cluster.
"""

import re
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from support.cluster import Cluster
from support.processes import kill, wait_for

from .apiserver import CONFIG_MAPS, ApiServer, prepare
from .watcher import Watcher

TIME_LIMIT_S = 1200
NAMES = [f"map-{number:04}" for number in range(3000)]
UPDATED, DELETED = NAMES[::3], NAMES[1::6]
EVENTS = len(NAMES) + len(UPDATED) + len(DELETED)
CREATED = dict.fromkeys(NAMES, "old")
FINAL = {name: "new" if name in UPDATED else "old" for name in NAMES if name not in DELETED}
PAGE = 250
WRITERS = 8
SECRETS = "/api/v1/namespaces/default/secrets"
SECRET_NAMES = [f"secret-{number:03}" for number in range(700)]
SECRET_VALUE = "dmFs" * (400_000 // 3)


def run(report):
    prepare()
    cluster = Cluster()

    with report.step("the API servers become ready"):
        cached = ApiServer("cached", cluster, watch_cache=True)
        direct = ApiServer("direct", cluster, watch_cache=False)
        start = revision(direct.call("GET"))
        watchers = [Watcher(cached, start), Watcher(direct, start)]

    with report.step("paged lists have all created objects"):
        in_parallel(NAMES, lambda name: create(cached, name))
        check_pages(cached, CREATED)
        check_pages(direct, CREATED)
        old_page = direct.call("GET", limit=PAGE)

    with report.step("no read is stale, with the leader killed among the writes"):
        in_parallel(UPDATED, lambda name: update(direct, cached, name), midway=cluster.kill_leader)
        cluster.start()
        in_parallel(DELETED, lambda name: delete(cached, direct, name), midway=cluster.kill_leader)
        cluster.start()
        check_pages(cached, FINAL)
        check_pages(direct, FINAL)

    with report.step("conflicting writes are rejected"):
        direct.call("POST", body=config_map(UPDATED[0]), expect=[409])
        direct.call("PUT", UPDATED[0], old_page["items"][0], expect=[409])

    with report.step("a paged list continues at its old revision"):
        check_pages(direct, CREATED, old_page)

    with report.step("watches have every event once, in order"):
        events = watchers[0].wait_for_events(EVENTS)
        check_events(events)
        assert watchers[1].wait_for_events(EVENTS) == events

    with report.step("a watch from an old revision has the same events"):
        assert Watcher(direct, start).wait_for_events(EVENTS) == events

    with report.step("the watch cache serves a consistent list after an unrelated write"):
        before = cache_hits(cached)
        written = cluster.call("kv/put", key="Zm9v")["header"]["revision"]
        assert revision(cached.call("GET", labelSelector="absent")) >= int(written)
        assert cache_hits(cached) > before, "the list fell back to a range request"

    with report.step("compaction expires old revisions, and keeps the objects"):
        kill(direct.process)
        compacting = ApiServer("compacting", cluster, watch_cache=False, compaction_interval="2s")
        old = f"{CONFIG_MAPS}?limit=1&continue={old_page['metadata']['continue']}"
        wait_for("compaction", lambda: compacting.send("GET", old)[0] == 410)
        # The watch may reach a machine that has not applied the compaction yet.
        wait_for(
            "an expired watch", lambda: next(compacting.watch(start))["object"].get("code") == 410
        )
        assert contents(compacting.call("GET")["items"]) == list(FINAL.items())

    with report.step("a watch continues after compaction"):
        create(compacting, "last")
        assert (
            watchers[0].wait_for_events(EVENTS + 1)[EVENTS]["object"]["metadata"]["name"] == "last"
        )

    with report.step("a restarted API server fills its cache from a page of 280 MB"):
        kill(compacting.process)
        kill(cached.process)
        direct.start()
        in_parallel(SECRET_NAMES, lambda name: create_secret(direct, name))
        cached.start()
        last = f"{SECRETS}?resourceVersion=0&fieldSelector=metadata.name={SECRET_NAMES[-1]}"
        # Until the cache is filled, this list is refused.
        wait_for("the last Secret", lambda: SECRET_VALUE in cached.send("GET", last)[1])


def in_parallel(names, write, midway=None):
    pool = ThreadPoolExecutor(WRITERS)
    try:
        for done, _ in enumerate(pool.map(write, names)):
            if midway and done == len(names) // 2:
                midway()
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


def config_map(name):
    return {"metadata": {"name": name}, "data": {"value": "old"}}


def create(writer, name):
    writer.call("POST", body=config_map(name), if_repeated=409)


def create_secret(writer: ApiServer, name: str) -> None:
    secret = {"metadata": {"name": name}, "data": {"value": SECRET_VALUE}}
    wait_for(name, lambda: writer.send("POST", SECRETS, secret)[0] in (201, 409))


def update(writer, reader, name):
    writer.call("PUT", name, writer.call("GET", name) | {"data": {"value": "new"}}, if_repeated=409)
    # Unlike a single object, a list is read from the watch cache.
    found = contents(reader.call("GET", fieldSelector=f"metadata.name={name}")["items"])
    assert found == [(name, "new")], f"stale read of {name}: {found}"


def delete(writer, reader, name):
    writer.call("DELETE", name, if_repeated=404)
    reader.call("GET", name, expect=[404])


def check_pages(server, expected, first_page=None):
    page = first_page = first_page or server.call("GET", limit=PAGE)
    items = list(page["items"])
    while token := page["metadata"].get("continue"):
        assert page["metadata"]["remainingItemCount"] == len(expected) - len(items), page[
            "metadata"
        ]
        page = server.call("GET", limit=PAGE, **{"continue": token})
        assert revision(page) == revision(first_page), page["metadata"]
        items += page["items"]
    found = contents(items)
    assert found == list(expected.items()), f"{server.name}: {set(found) ^ set(expected.items())}"


def check_events(events):
    revisions = [revision(event["object"]) for event in events]
    assert revisions == sorted(set(revisions)), "events are repeated or out of order"
    history = defaultdict(list)
    for event in events:
        [(name, value)] = contents([event["object"]])
        history[name].append((event["type"], value))
    for name in NAMES:
        expected = [("ADDED", "old")]
        expected += [("MODIFIED", "new")] if name in UPDATED else []
        expected += [("DELETED", "old")] if name in DELETED else []
        assert history[name] == expected, f"events of {name}: {history[name]}"


def cache_hits(server):
    metric = (
        r'watch_cache_consistent_read_total{fallback="false".*configmaps",success="true"} (\d+)'
    )
    return sum(map(int, re.findall(metric, server.send("GET", "/metrics")[1])))


def contents(items):
    return [(item["metadata"]["name"], item["data"]["value"]) for item in items]


def revision(resource):
    return int(resource["metadata"]["resourceVersion"])
