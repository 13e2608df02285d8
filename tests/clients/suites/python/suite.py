"""The tests of the Python libraries etcd3 and aetcd, from their source distributions."""

import os
import shutil
from pathlib import Path
from xml.etree import ElementTree

from support import install, processes
from support.cluster import Cluster
from support.report import read_list
from support.settings import ONLY

TIME_LIMIT_S = 1200
HERE = Path(__file__).parent
# Each example starts etcdctl, so the default of 100 would take minutes. The tests are older than
# the health check of fixtures.
HYPOTHESIS = "max_examples=10, derandomize=True, suppress_health_check=['function_scoped_fixture']"


def run(report):
    etcdctl = install.etcdctl()
    etcd3, aetcd = prepare("etcd3", "0.12.0"), prepare("aetcd", "1.0.0")

    tests = Path("etcd3/tests/test_etcd3.py")
    install.replace(tests, "deadline=None", f"deadline=None, {HYPOTHESIS}")
    # This mock names a module that does not exist. The test authenticates with the server.
    install.replace(tests, "patch('etcdrpc.AuthStub')", "patch('etcd3.etcdrpc.AuthServicer')")
    first = start_tests(etcd3, etcdctl, ["etcd3/client.py"], ["tests"])

    # The other tests of aetcd use no server.
    with_port = ["aetcd/client.py", "tests/integration/conftest.py"]
    second = start_tests(aetcd, etcdctl, with_port, ["tests/integration", "--with-cluster"])

    # Both mostly sleep, so they run at the same time.
    read_results(report, "etcd3", first.wait())
    read_results(report, "aetcd", second.wait())


def prepare(library, version):
    """Installs a library, and copies its source to the working directory."""
    requirements = read_list(HERE / f"requirements-{library}.txt")
    directory = install.once(library, download, library, version, requirements)
    shutil.copytree(directory / f"{library}-{version}", library)
    return directory


def download(directory, library, version, requirements):
    install.venv(directory, requirements)
    install.pip(directory, "download", f"{library}=={version}", "--no-deps", "--no-binary", library)
    install.fetch("tar", "xf", f"{library}-{version}.tar.gz", "-C", directory)


def start_tests(venv, etcdctl, files_with_port, arguments):
    library = venv.name
    # The tests expect the names of machines that the tool pifpaf has started.
    first, *majority = Cluster(name=f"pifpaf-{library}-").machines
    # Some tests connect to the library's default port, whatever is configured.
    for file in files_with_port:
        install.replace(Path(library, file), "2379", str(first.port))
    env = {
        "PATH": f"{HERE}:{etcdctl.parent}:{os.environ['PATH']}",
        "MAJORITY_PIDS": "\n".join(str(machine.process.pid) for machine in majority),
        "ETCDCTL_ENDPOINTS": first.address,
        "TEST_ETCD_VERSION": "v3.4",
    }
    command = [venv / "bin/python", "-m", "pytest", *arguments, "-k", " or ".join(ONLY)]
    command += ["-o", "addopts=", "--timeout=60", "--tb=short", "--junitxml=results.xml"]
    return processes.start(library, command, env, cwd=library)


def read_results(report, library, status):
    # 1: tests failed. 5: none was selected.
    assert status in (0, 1) or (ONLY and status == 5), f"pytest failed: see {library}.log"
    cases = ElementTree.parse(f"{library}/results.xml").iter("testcase")
    cases = [case for case in cases if case.find("skipped") is None]
    assert cases or ONLY, f"no test of {library} ran: see {library}.log"
    for case in cases:
        problems = [problem.text for problem in case if problem.tag in ("failure", "error")]
        group = case.get("classname").rpartition(".")[2]
        report.add(f"{library}.{group}.{case.get('name')}", not problems, "\n".join(problems))
