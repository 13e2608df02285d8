"""Paths and options from the environment. `run` describes them."""

import os
from pathlib import Path

SUITES = Path(__file__).resolve().parents[1]
ROOT = SUITES.parents[2]
TARGET = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")
PROGRAM = Path(os.environ.get("ETCD_BIN") or TARGET / "debug/etcd").absolute()
ONLY = os.environ.get("ONLY", "").split()
KEEP = bool(os.environ.get("KEEP"))


def selected(tests):
    return [test for test in tests if not ONLY or any(word in test for word in ONLY)]
