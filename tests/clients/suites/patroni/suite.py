"""Patroni (section `etcd3`) manages two PostgreSQL nodes through three machines."""

import base64

from support.cluster import Cluster
from support.processes import complete, wait_for
from support.settings import PROGRAM

from .database import TTL_S, Database, prepare

TIME_LIMIT_S = 900


def run(report):
    prepare()
    cluster = Cluster()
    first, second = Database("first", cluster), Database("second", cluster)
    try:
        scenario(report, cluster, first, second)
    finally:
        first.kill()
        second.kill()


def scenario(report, cluster, first, second):
    with report.step("rows replicate"):
        first.start()
        first.wait_for_role("primary")
        second.start()
        second.wait_for_role("replica")
        first.sql("create table numbers (n int primary key)")
        insert(first, 1, 100)
        wait_for_rows(second, 100)

    with report.step("killing the Raft leader causes no failover"):
        lock, before = leader_lock(cluster), first.wait_for_role("primary")
        cluster.kill_leader()
        wait_for_renewal(cluster, first)
        assert leader_lock(cluster) == lock, "the leader lock changed"
        after = first.wait_for_role("primary")
        for field in "timeline", "postmaster_start_time":
            assert after[field] == before[field], f"the primary was demoted: {before}, {after}"
        insert(first, 101, 200)
        wait_for_rows(second, 200)

    with report.step("the replica is promoted, with the Raft leader killed during the failover"):
        cluster.start()
        revision = cluster.call("kv/range", key="AA==")["header"]["revision"]
        first.kill()
        wait_for("the lease to age", lambda: remaining_s(cluster, lock) < TTL_S - 4)
        assert leader_lock(cluster) == lock, "the leader lock expired early"
        cluster.kill_leader()
        second.wait_for_role("primary")
        assert base64.b64decode(leader_lock(cluster)["value"]) == b"second"

    with report.step("the new primary has all rows, and accepts writes"):
        wait_for("the end of recovery", lambda: second.sql("select pg_is_in_recovery()") == "f")
        insert(second, 201, 300)
        wait_for_rows(second, 300)

    with report.step("the old primary returns as a replica"):
        first.start()
        first.wait_for_role("replica")
        wait_for_rows(first, 300)

    with report.step("an undo to before the failover, without one machine, keeps the primary"):
        lock, before = leader_lock(cluster), second.wait_for_role("primary")
        printed = wait_for("a plan that is not outdated", lambda: undo(cluster, revision))
        assert "/service/test/leader is left alone" in printed, printed
        wait_for_renewal(cluster, second)
        assert leader_lock(cluster) == lock, "the leader lock changed"
        assert second.wait_for_role("primary")["timeline"] == before["timeline"]
        insert(second, 301, 400)
        wait_for_rows(first, 400)


def undo(cluster: Cluster, revision: str) -> str | None:
    """Returns the output of an undo of all keys of Patroni, if that has written any."""
    words = f"undo /service/test --at rev:{revision} --yes -d {cluster.leader().name}"
    _, printed = complete("undo", [PROGRAM, *words.split()], limit_s=90)
    return printed if "undid" in printed else None


def wait_for_renewal(cluster, primary):
    """Waits until the primary has reached the cluster later than an unrenewed lease would last."""
    cluster.leader()
    expiry = float(primary.sql("select extract(epoch from now())")) + TTL_S
    wait_for("a lifetime of the lease", lambda: primary.status("primary")["dcs_last_seen"] > expiry)


def leader_lock(cluster):
    answer = cluster.call("kv/range", key=base64.b64encode(b"/service/test/leader").decode())
    assert "kvs" in answer, "the leader lock is missing"
    return answer["kvs"][0]


def remaining_s(cluster, lock):
    return int(cluster.call("lease/timetolive", ID=lock["lease"]).get("TTL", 0))


def insert(database, first, last):
    database.sql(f"insert into numbers select generate_series({first}, {last})")


def wait_for_rows(database, count):
    query = "select count(*) from numbers"
    wait_for(f"{count} rows on {database.name}", lambda: database.sql(query) == str(count))
