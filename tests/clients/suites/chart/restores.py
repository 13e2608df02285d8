"""An installation of the last release's chart is upgraded, and then lost and restored."""

import json
import os
import subprocess
from pathlib import Path

from support.processes import wait_for
from support.report import Report

from .helm import ROOT, Manifest
from .kubelet import Pod
from .pods import lose, machines, request, roll, start, wait_until_ready

# The commit of the last release.
RELEASE = "fbb0e959"
KEY = "/v1/keys/a"


def run(report: Report) -> None:
    with report.step("the chart and the program of the last release upgrade in place"):
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", RELEASE, "ops"])
        subprocess.run(["tar", "-x"], input=archive, check=True)
        released = Manifest({}, Path("ops/chart").absolute())
        build = ROOT / "tests/support/last-release/build.sh"
        program = Path(subprocess.check_output([build, RELEASE], text=True).strip())
        pods = machines(released)
        for pod in pods:
            pod.start(program)
        wait_until_ready(pods)
        write(pods[0], "first")
        pods = roll(pods, released.upgraded({}))
        check_value(pods, "first")

    restoring = released.upgraded({"restoreFrom": "/backups"})
    with report.step("a rendered restore leaves an installed cluster whole"):
        pods = roll(pods, restoring)
        assert restoring.find("StatefulSet")["spec"]["replicas"] == 3
        check_value(pods, "first")

    with report.step("a restore waits for all pods"):
        lose(pods[:1])
        write(pods[1], "newer")
        lose(pods[1:])
        pods[0].start()
        wait_for_log(pods[0], "or have data: 1 2")
        interrupt(pods[:1])

    with report.step("it asks if a shorter backup went on for longer, as after a rollback"):
        shift_backup(pods[0], seconds=3600)
        check_that_it_asks(restoring)
        shift_backup(pods[0], seconds=-3600)

    with report.step("otherwise it takes the newest of their backups"):
        pods = start(restoring)
        check_value(pods, "newer")

    with report.step("a second restore takes the cluster that has replaced the first"):
        pods = roll(pods, released.upgraded({}))
        write(pods[2], "newest")
        cluster = json.loads((pods[2].directory / "data/etcd/node.json").read_text())["cluster"]
        lose(pods)
        pods = start(restoring)
        check_value(pods, "newest")

    with report.step("a restore asks if an unrelated cluster has run since"):
        lose(pods)
        lose(start(released.upgraded({})))
        check_that_it_asks(restoring)
        pods = start(released.upgraded({"restoreFrom": f"/backups/{cluster}"}))
        check_value(pods, "newest")
        lose(pods)


def write(pod: Pod, value: str) -> None:
    assert request(pod, "root", KEY, f"value={value}")[0] == 200


def check_value(pods: list[Pod], value: str) -> None:
    wait_until_ready(pods)
    for pod in pods:
        text = request(pod, "root", KEY)[1]
        assert json.loads(text)["value"] == value, text
        assert request(pod, None, KEY)[0] == 401


def check_that_it_asks(restoring: Manifest) -> None:
    pods = machines(restoring)
    log = Path(f"{pods[0].name}.log")
    log.write_text("")
    for pod in pods:
        pod.start()
    wait_for_log(pods[0], "was written last")
    interrupt(pods)


def shift_backup(pod: Pod, seconds: int) -> None:
    for path in (pod.directory / "backups").rglob("*"):
        time = path.stat().st_mtime + seconds
        os.utime(path, (time, time))


def wait_for_log(pod: Pod, text: str) -> None:
    wait_for(text, lambda: text in Path(f"{pod.name}.log").read_text())


def interrupt(pods: list[Pod]) -> None:
    for pod in pods:
        pod.process.terminate()
        assert pod.process.wait(60) == 1
