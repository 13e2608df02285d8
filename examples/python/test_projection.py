"""Tests the projection with recorded logs. It needs the program etcd, and no server.

    python3 test_projection.py
"""

import contextlib
import unittest
from pathlib import Path

import projection

LOGS = Path(__file__).resolve().parent.parent / "logs"


def keys_after(*logs: str) -> dict[str, str]:
    with contextlib.closing(projection.open_table(":memory:")) as database:
        for log in logs:
            projection.read_log(database, str(LOGS / log))
        return dict(database.execute("SELECT key, value FROM keys"))


class Projection(unittest.TestCase):
    def test_expired_key_is_gone(self) -> None:
        self.assertEqual(keys_after("fixture.jsonl"), {"/app/port": "80"})

    def test_second_run_resumes_at_the_bookmark(self) -> None:
        self.assertEqual(keys_after("fixture.jsonl", "fixture.jsonl"), {"/app/port": "80"})

    def test_recording_can_begin_with_a_state(self) -> None:
        self.assertEqual(keys_after("incident.jsonl"), {"/app/name": "shop", "/app/port": "oops"})

    def test_log_of_another_history_is_refused(self) -> None:
        with self.assertRaises(SystemExit):
            keys_after("fixture.jsonl", "lock.jsonl")


if __name__ == "__main__":
    unittest.main()
