"""Runs helm on the chart, with no configuration but that in the working directory."""

import base64
import json
import shutil
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

from support import install
from support.settings import SUITES

PACKAGE = "kubernetes-helm=4.2.0"
ROOT = SUITES.parents[2]
CHART = ROOT / "ops/chart"
NAME, NAMESPACE = "etcd", "store"
# Helm itself converts YAML, for which Python has no module.
TO_JSON = """{{- $all := list }}
{{- range .Files.Get "input" | splitList "\\n---\\n" }}{{ $all = append $all (fromYaml .) }}{{ end }}
{{ dict "all" (compact $all) | toJson }}"""

Object = dict[str, Any]


@cache
def program() -> str:
    return shutil.which("helm") or str(
        install.once("helm", install.conda, PACKAGE, "helm") / "helm"
    )


def helm(*arguments: str | Path, refusal: str = "") -> str:
    """Returns the output. With `refusal`, the command must fail with that text."""
    env = {"HOME": str(Path.cwd()), "KUBECONFIG": str(Path("kubeconfig").absolute())}
    command = [program(), "--namespace", NAMESPACE, *arguments]
    result = subprocess.run(
        command, check=False, env=env, capture_output=True, text=True, timeout=300
    )
    output = result.stdout + result.stderr
    assert bool(result.returncode) == bool(refusal) and refusal in output, f"{arguments}: {output}"
    return result.stdout


def values_file(values: Object) -> str:
    """Returns the flag for these values, and for an image."""
    Path("values.json").write_text(json.dumps({"image": {"repository": "etcd"}} | values))
    return "--values=values.json"


def parse(text: str) -> list[Object]:
    Path("to-json/templates").mkdir(parents=True, exist_ok=True)
    Path("to-json/Chart.yaml").write_text("{apiVersion: v2, name: to-json, version: 1.0.0}")
    Path("to-json/templates/all.yaml").write_text(TO_JSON)
    Path("to-json/input").write_text(text)
    output = helm("template", "./to-json")
    return json.loads(output[output.index("{") :])["all"]


class Manifest:
    """The objects that the chart renders."""

    def __init__(self, values: Object, chart: Path = CHART) -> None:
        self.objects = parse(helm("template", NAME, chart, values_file(values)))

    def find(self, kind: str, name: str = NAME) -> Object:
        [found] = [
            it for it in self.objects if (it["kind"], it["metadata"]["name"]) == (kind, name)
        ]
        return found

    def secret(self, name: str) -> dict[str, str]:
        data = self.find("Secret", name)["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def upgraded(self, values: Object) -> "Manifest":
        """Returns the manifest for other values, with the Secrets of this one."""
        new = Manifest(values | {"generateSecrets": False})
        new.objects += [it for it in self.objects if it["kind"] == "Secret"]
        return new
