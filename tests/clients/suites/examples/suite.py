"""The examples in Python, JavaScript and Go print what their pages in docs/develop show."""

import os
import re
import shutil
import ssl
import subprocess
from pathlib import Path

from support import install, processes
from support.cluster import Cluster, Machine
from support.report import Report, read_list
from support.settings import PROGRAM, TARGET, selected

from . import pages
from .relay import Relays

# Most of this is for compiling the Go client with an empty cache.
TIME_LIMIT_S = 900
RUN_LIMIT_S = 90
FENCING_TOKEN = re.compile(r"fencing token (\d+)")


class Example:
    def __init__(self, language: str) -> None:
        prepare = {"python": prepare_python, "javascript": prepare_javascript, "go": prepare_go}
        self.language = language
        self.command = prepare[language](pages.SOURCES[language])

    def start(self, **variables: str) -> subprocess.Popen[bytes]:
        # It inherits only PATH, since a proxy would direct it to another server.
        env = {"PATH": os.environ["PATH"], **variables}
        with open(f"{self.language}.out", "w") as out, open(f"{self.language}.log", "w") as log:
            return subprocess.Popen(self.command, env=env, stdout=out, stderr=log)

    def printed(self) -> str:
        return Path(f"{self.language}.out").read_text()

    def expect_output_of_page(self, process: subprocess.Popen[bytes]) -> None:
        assert process.wait(RUN_LIMIT_S) == 0, Path(f"{self.language}.log").read_text()
        # A fencing token depends on all earlier writes.
        printed = FENCING_TOKEN.sub("fencing token N", self.printed())
        expected = FENCING_TOKEN.sub("fencing token N", pages.output(self.language))
        assert printed == expected, f"printed:\n{printed}\nbut the page has:\n{expected}"


def run(report: Report) -> None:
    examples = [Example(language) for language in selected(pages.SOURCES)]
    single = Cluster(size=1, name="single")
    machine = single.machines[0]
    secured = start_secured_cluster()

    for example in examples:
        with report.step(f"{example.language}: one machine"):
            example.expect_output_of_page(example.start(ENDPOINTS=machine.address))
        with report.step(f"{example.language}: three machines with TLS and a token"):
            example.expect_output_of_page(example.start(**secured))
        with report.step(f"{example.language}: the watch resumes at another address"):
            resumes_watch(example, machine)
        with report.step(f"{example.language}: the lock waits for `etcd lock`"):
            waits_for_lock(example, single)


def resumes_watch(example: Example, machine: Machine) -> None:
    # The only responses with this key are the events of the watch.
    relays = Relays(machine.port, b"/shop/stock/apples")
    example.expect_output_of_page(example.start(ENDPOINTS=",".join(relays.addresses)))
    assert relays.has_failed, "the watch was not interrupted"


def waits_for_lock(example: Example, cluster: Cluster) -> None:
    machine = cluster.machines[0]
    held = Path("held")
    hold = "touch held; while [ -e held ]; do sleep 0.1; done"
    lock = [PROGRAM, "lock", "/locks/report", "-u", f"http://{machine.address}"]
    holder = processes.start("holder", [*lock, "--", "sh", "-c", hold])
    processes.wait_for("`etcd lock` to get the lock", held.exists)

    process = example.start(ENDPOINTS=machine.address)
    processes.wait_for("the example to reach the lock", lambda: "without it" in example.printed())
    last_write = cluster.call("kv/put", key="eA==")["header"]["revision"]
    held.unlink()
    assert holder.wait(RUN_LIMIT_S) == 0, "`etcd lock` failed: see holder.log"

    example.expect_output_of_page(process)
    token = FENCING_TOKEN.findall(example.printed())[0]
    assert int(token) > int(last_write), "the example got the lock while `etcd lock` held it"


def start_secured_cluster() -> dict[str, str]:
    """Sets up a cluster as the production guide does. Returns the variables for its clients."""
    # The machines write their CA only when they start, so the health checks cannot verify it.
    unverified = ssl.create_default_context()
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    flags = ["--auto-tls", "--peer-auto-tls", "--cluster-secret", etcd("ca create").strip()]
    cluster = Cluster(name="secured", flags=flags, tls=unverified)

    etcd("user add root -d secured0", stdin="secret\n")
    etcd("role add shop -d secured0")
    etcd("role grant shop readwrite /shop -d secured0")
    etcd("role grant shop readwrite /locks -d secured0")
    etcd("user add shop --no-password -d secured0")
    etcd("user grant shop shop -d secured0")
    etcd("auth enable -d secured0")
    Path("token").write_text(etcd("token add shop -d secured0"))

    endpoints = ",".join(machine.address for machine in cluster.machines)
    return {"ENDPOINTS": endpoints, "CA_FILE": "secured0/tls/ca.crt", "TOKEN_FILE": "token"}


def etcd(arguments: str, stdin: str = "") -> str:
    command = [str(PROGRAM), *arguments.split()]
    return subprocess.check_output(command, input=stdin, env={}, text=True)


def prepare_python(source: Path) -> list[str | Path]:
    requirements = read_list(source.with_name("requirements.txt"))
    directory = install.once("example-python", install.venv, requirements)
    return [directory / "bin/python", "-u", source]


def prepare_javascript(source: Path) -> list[str | Path]:
    """Copies the example beside a link to its packages, where `.ci/run examples` checks types."""
    manifest = source.with_name("package.json").read_text()
    lock = source.with_name("package-lock.json").read_text()
    packages = install.once("example-javascript", install_packages, manifest, lock)
    directory = TARGET / "example-javascript"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    (directory / "node_modules").symlink_to(packages / "node_modules")
    shutil.copy(source, directory)
    shutil.copy(source.with_name("jsconfig.json"), directory)
    # What this version of Node.js only warns of, a later one refuses.
    return ["node", "--throw-deprecation", directory / source.name]


def install_packages(directory: Path, manifest: str, lock: str) -> None:
    (directory / "package.json").write_text(manifest)
    (directory / "package-lock.json").write_text(lock)
    install.fetch("npm", "ci", "--ignore-scripts", "--no-audit", cwd=directory)


def prepare_go(source: Path) -> list[str | Path]:
    """Builds with the settings of tests/clients/reference, to share its compiled packages."""
    program = Path("example-go").absolute()
    install.fetch("go", "mod", "download", cwd=source.parent)
    flags = ["-buildvcs=false", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]
    install.build("go", "build", *flags, "-o", program, env={"CGO_ENABLED": "0"}, cwd=source.parent)
    return [program]
