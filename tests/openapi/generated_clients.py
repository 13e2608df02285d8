#!/usr/bin/env python3
"""Generates two clients from the OpenAPI description, with default settings, and runs the programs in `clients`.

usage: .ci/run generated_clients
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from machine import running

HERE = Path(__file__).resolve().parent
DESCRIPTION = HERE.parents[1] / "docs/reference/openapi.yaml"
TIMEOUT_SECONDS = 300


def main() -> None:
    for build in (build_python, build_typescript):
        with tempfile.TemporaryDirectory() as temporary:
            folder = Path(temporary)
            command = build(folder)
            with running(folder / "machine") as machine:
                # It inherits no variable, since one for a proxy would send the requests elsewhere.
                subprocess.run([*command, machine.url], env={}, timeout=TIMEOUT_SECONDS, check=True)


def build_python(folder: Path) -> list[str | Path]:
    """Returns the command that runs the program."""
    project = folder / "generated"
    run_tool(folder, "openapi-python-client", "generate", "--path", DESCRIPTION, "--output-path", project)
    return [sys.executable, shutil.copy(HERE / "clients/client.py", project)]


def build_typescript(folder: Path) -> list[str | Path]:
    """Returns the command that runs the program. The compiler also checks the types of the generated code."""
    generator = ("java", "-jar", os.environ["OPENAPI_GENERATOR"])
    run_tool(folder, *generator, "generate", "-g", "typescript-fetch", "-i", DESCRIPTION, "-o", "generated")
    for file in (folder / "generated/apis").iterdir():
        assert "new Blob(" not in file.read_text(), f"{file.name} sends a field of a form as [object Blob]"

    shutil.copy(HERE / "clients/client.ts", folder)
    types = ("--types", "node", "--typeRoots", os.environ["TYPE_ROOTS"])
    run_tool(folder, "tsc", "--strict", "--target", "esnext", "--module", "nodenext", *types, "client.ts")

    node = shutil.which("node")
    assert node, "node is not on the PATH"
    return [node, folder / "client.js"]


def run_tool(folder: Path, *command: str | Path) -> None:
    """Prints the output only after a failure, since the generators print hundreds of lines."""
    result = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert result.returncode == 0, f"{command[0]} has failed:\n{result.stdout}{result.stderr}"


if __name__ == "__main__":
    main()
