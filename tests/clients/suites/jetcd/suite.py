"""jetcd, the Java client, uses keys, watches, leases and locks of three machines with mTLS.

The checks in checks/ print their results. When they ask for it, the leader is killed.
"""

import re
import ssl
from pathlib import Path

from support import install, processes
from support.cluster import Cluster
from support.report import Report

TIME_LIMIT_S = 1200
CHECKS_LIMIT_S = 300
HERE = Path(__file__).parent
RESULT = re.compile(r"^(PASS|FAIL) (.+)$", re.MULTILINE)
KILL_REQUEST = "KILL THE LEADER"
TLS_FLAGS = "--client-cert=server.crt", "--client-key=server.key", "--client-ca-file=ca.crt"


def run(report: Report) -> None:
    install.require("javac")
    libraries = install.once("jetcd", download, (HERE / "pom.xml").read_text())
    class_path = "--class-path", f".:{libraries}/*"
    sources = HERE.glob("checks/*.java")
    compiler = "javac", "--release", "25", "-Xlint:all", "-Werror", "-d", "."
    install.build(*compiler, *class_path, *sources, env={}, cwd=".")

    cluster = Cluster(flags=TLS_FLAGS, tls=create_certificates())
    # The client uses the first endpoint for as long as that works.
    leader = cluster.leader()
    machines = sorted(cluster.machines, key=lambda machine: machine is not leader)
    urls = [f"https://{machine.address}" for machine in machines]
    checks = processes.start("checks", ["java", *class_path, "checks.Main", *urls])
    log = Path("checks.log")
    processes.wait_for(
        "the checks before the failover",
        lambda: KILL_REQUEST in log.read_text() or checks.poll() is not None,
        CHECKS_LIMIT_S,
    )
    processes.kill(leader.process)
    status = checks.wait(CHECKS_LIMIT_S)
    for result, check in RESULT.findall(log.read_text()):
        report.add(check, result == "PASS", "see checks.log")
    assert status == 0, log.read_text()


def download(directory: Path, pom: str) -> None:
    (directory / "pom.xml").write_text(pom)
    goal = "dependency:copy-dependencies", f"-DoutputDirectory={directory}"
    install.fetch("mvn", "--batch-mode", *goal, cwd=directory)


def create_certificates() -> ssl.SSLContext:
    """Writes the certificates of a CA, the machines and a client. Returns that client's context."""
    leaf = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false"
    for name, more in {
        "ca": "-addext keyUsage=keyCertSign",
        "server": f"{leaf} -addext subjectAltName=IP:127.0.0.1,DNS:localhost",
        "client": leaf,
    }.items():
        files = f"-keyout {name}.key -out {name}.crt"
        line = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} {files} {more}"
        install.fetch(*line.split())
    context = ssl.create_default_context(cafile="ca.crt")
    context.load_cert_chain("client.crt", "client.key")
    return context
