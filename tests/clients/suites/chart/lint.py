"""What can be checked without running anything but helm."""

import subprocess
from pathlib import Path

from support.report import Report
from support.settings import PROGRAM

from .helm import (
    CHART,
    NAME,
    NAMESPACE,
    ROOT,
    Manifest,
    Object,
    helm,
    parse,
    values_file,
)

# Between them, these take every branch of the templates.
VARIANTS: list[Object] = [
    {},
    {"user": "auto", "backup": {"retain": "15GiB"}},
    {"tls": {"enabled": False}, "auth": {"enabled": False}, "backup": {"enabled": False}},
    {
        "image": {"repository": "etcd", "tag": "1", "pullSecrets": ["pull"]},
        "auth": {"users": {"shop": {"readwrite": ["/shop"]}, "7": {}}},
        "storage": {"className": "fast"},
        "backup": {"s3": "s3://bucket/prefix", "s3Secret": "s3"},
        "restoreFrom": "s3://bucket/prefix",
        "spread": "preferred",
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "store", "operator": "Exists"}],
        "priorityClassName": "system-cluster-critical",
        "podAnnotations": {"note": "a: b"},
        "monitoring": {"podMonitor": True, "rules": True, "labels": {"release": "prometheus"}},
        "serviceAccountName": "default",
        "user": 1000650000,
        "extraVolumes": [{"name": "keys", "secret": {"secretName": "keys"}}],
        "extraVolumeMounts": [{"name": "keys", "mountPath": "/keys"}],
        "extraArgs": ["--retain=30d"],
    },
]
MISTAKES: list[tuple[Object, str]] = [
    ({"image": {}}, "ops/Containerfile"),
    ({"replicas": 2}, "replicas"),
    ({"backup": {"retain": "6m"}}, "retain"),
    ({"auth": {"users": {"guest": {}}}}, "guest"),
    ({"auth": {"users": {"shop": {"read": ["/a\nreadwrite /"]}}}}, "shop"),
    ({"tls": {"enabled": False}}, "requires tls.enabled"),
    ({"auth": {"enabled": False, "users": {"shop": {}}}}, "requires auth.enabled"),
    ({"restoreFrom": "/backups", "backup": {"enabled": False}}, "requires backup.enabled"),
]


def run(report: Report) -> None:
    with report.step("the chart passes helm lint"):
        for values in VARIANTS:
            helm("lint", "--strict", CHART, values_file(values))

    with report.step("the chart has the version of the program"):
        [chart] = parse((CHART / "Chart.yaml").read_text())
        version = subprocess.check_output([PROGRAM, "--version"], text=True).split()[1]
        assert chart["version"] == chart["appVersion"] == version, f"{chart} is not {version}"

    with report.step("wrong values are refused"):
        for values, refusal in MISTAKES:
            helm("template", NAME, CHART, values_file(values), refusal=refusal)
        helm("template", "a.b", CHART, values_file({}), refusal="part of host names")

    manifest = Manifest({"monitoring": {"podMonitor": True, "rules": True}})
    with report.step("pods start together, and find each other before they are ready"):
        machines = manifest.find("StatefulSet")["spec"]
        headless = manifest.find("Service", machines["serviceName"])["spec"]
        assert machines["podManagementPolicy"] == "Parallel"
        assert headless["clusterIP"] == "None" and headless["publishNotReadyAddresses"]

    with report.step("machines name each other in the domain that their pod has"):
        check_domain(manifest)

    with report.step("pods have the account, the user and the volumes of the values"):
        values = VARIANTS[-1]
        pod = Manifest(values).find("StatefulSet")["spec"]["template"]["spec"]
        assert pod["serviceAccountName"] == values["serviceAccountName"]
        assert pod["securityContext"]["runAsUser"] == values["user"]
        assert pod["volumes"][-1:] == values["extraVolumes"]
        assert pod["containers"][0]["volumeMounts"][-1:] == values["extraVolumeMounts"]

    with report.step("selectors match the machines, and not the job"):
        check_selectors(manifest)

    with report.step("the rules are those of ops/alerts.yml"):
        alerts = parse((ROOT / "ops/alerts.yml").read_text())
        assert [manifest.find("PrometheusRule")["spec"]] == alerts and alerts[0]["groups"]


def check_domain(manifest: Manifest) -> None:
    [container] = manifest.find("StatefulSet")["spec"]["template"]["spec"]["containers"]
    domain = f"{NAME}.{NAMESPACE}.svc.other.test"
    Path("hostname").write_text(f"#!/bin/sh\necho {domain}")
    Path("hostname").chmod(0o755)
    env = {it["name"]: it.get("value", f"{NAME}-0") for it in container["env"]}
    env["PATH"] = f"{Path.cwd()}:/usr/bin:/bin"
    command = [*container["command"][:-1], "echo", *container["args"]]
    flags = subprocess.check_output(command, env=env, text=True)
    assert flags.count(f".{domain}:7001") == flags.count(":7001") == 4, flags


def check_selectors(manifest: Manifest) -> None:
    machine = manifest.find("StatefulSet")["spec"]["template"]
    job = manifest.find("Job", f"{NAME}-users")["spec"]["template"]
    [apart] = machine["spec"]["affinity"]["podAntiAffinity"][
        "requiredDuringSchedulingIgnoredDuringExecution"
    ]
    [zones] = machine["spec"]["topologySpreadConstraints"]
    for selector in (
        manifest.find("Service")["spec"]["selector"],
        manifest.find("Service", f"{NAME}-client")["spec"]["selector"],
        manifest.find("PodDisruptionBudget")["spec"]["selector"]["matchLabels"],
        manifest.find("PodMonitor")["spec"]["selector"]["matchLabels"],
        apart["labelSelector"]["matchLabels"],
        zones["labelSelector"]["matchLabels"],
    ):
        assert selector.items() <= machine["metadata"]["labels"].items(), selector
        assert not selector.items() <= job["metadata"]["labels"].items(), selector
