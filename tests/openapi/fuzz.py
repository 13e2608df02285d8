#!/usr/bin/env python3
"""Runs Schemathesis against a machine of its own. Further arguments go to `schemathesis run`, like `--seed 7`.

usage: ETCD_BIN=target/debug/etcd tests/openapi/fuzz.py
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from description import load
from machine import running
from responses import Client

# The requests for each operation in the random phase.
MAX_EXAMPLES = 100
TIMEOUT_SECONDS = 1200

EXCLUDED = (
    # Their streams do not end.
    "streamCommits",
    "streamFeed",
    "streamPulse",
    # All later requests would need a random password.
    "setAuthentication",
    "setAuthenticationByPost",
    # It names a place to write to. The client port refuses it, but the run must not depend on that.
    "backUp",
)

# `described` is in hooks.py. It replaces two checks of Schemathesis: that of bodies cannot read /v1/list, and that of
# server errors rejects 503, 504 and 507, which a short timeout or a small quota causes.
CHECKS = ("described", "status_code_conformance", "content_type_conformance", "response_headers_conformance")


def main() -> None:
    with tempfile.TemporaryDirectory() as temporary, running(Path(temporary) / "machine") as machine:
        # The examples of the description name these keys.
        for key in ("app/port", "app/db/port"):
            Client(machine).call("setKey", key, value="80")

        description = load()
        description["servers"] = [{"url": machine.url}]
        # Random credentials would lock the client out.
        del description["security"]
        file = Path(temporary) / "openapi.json"
        file.write_text(json.dumps(description))

        command = [sys.executable, "-B", "-m", "schemathesis.cli", "run", str(file), "--url", machine.url]
        command += ["--checks", ",".join(CHECKS)]
        command += ["--phases", "examples,coverage,fuzzing", "--max-examples", str(MAX_EXAMPLES)]
        command += ["--max-redirects", "0", "--request-timeout", "60", "--suppress-health-check", "all"]
        # They say that random keys are rarely found, and that only `described` reads JSON lines.
        command += ["--warnings", "off"]
        for operation in EXCLUDED:
            command += ["--exclude-operation-id", operation]

        # It inherits no variable, since one for a proxy would send the requests elsewhere.
        environment = {"SCHEMATHESIS_HOOKS": "hooks", "PYTHONPATH": str(Path(__file__).resolve().parent)}
        subprocess.run(command + sys.argv[1:], cwd=temporary, env=environment, timeout=TIMEOUT_SECONDS, check=True)


if __name__ == "__main__":
    main()
