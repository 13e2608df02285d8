"""Runs the containers of a pod as processes, with their rendered commands, variables and files.

Only places change: a volume is a directory, and an address is a free port of 127.0.0.1.
"""

import re
import subprocess
from collections import defaultdict
from pathlib import Path

from support import processes
from support.loopback import free_port
from support.settings import PROGRAM

from .helm import NAME, Manifest, Object

PORTS: dict[tuple[str, int], int] = defaultdict(free_port)
# An address with a port, or a flag with one.
ADDRESS = re.compile(r"(?P<host>[-.\w]+):(?P<port>\d{4})\b|(?<=-port=)(?P<own>\d+)")


class Pod:
    def __init__(self, name: str, manifest: Manifest, owner: Object) -> None:
        self.name, self.manifest, self.spec = name, manifest, owner["spec"]["template"]["spec"]
        self.directory = Path(name).absolute()
        [self.container] = self.spec["containers"]
        for claim in owner["spec"].get("volumeClaimTemplates", []):
            (self.directory / claim["metadata"]["name"]).mkdir(parents=True, exist_ok=True)
        self.write_volumes()

    def write_volumes(self) -> None:
        for volume in self.spec["volumes"]:
            place = self.directory / volume["name"]
            place.mkdir(parents=True, exist_ok=True)
            for file, text in self.files(volume).items():
                # A shell may be reading the old file.
                (place / "draft").write_text(text)
                (place / "draft").replace(place / file)

    def files(self, volume: Object) -> dict[str, str]:
        if "configMap" in volume:
            return self.manifest.find("ConfigMap", volume["configMap"]["name"])["data"]
        if "secret" in volume:
            return self.manifest.secret(volume["secret"]["secretName"])
        secrets = [it["secret"] for it in volume.get("projected", {}).get("sources", [])]
        return {
            item["path"]: self.manifest.secret(secret["name"])[item["key"]]
            for secret in secrets
            for item in secret["items"]
        }

    def port(self, name: str) -> int:
        [number] = [it["containerPort"] for it in self.container["ports"] if it["name"] == name]
        return PORTS[self.name, number]

    def local_address(self, found: re.Match[str]) -> str:
        if found["own"]:
            return str(PORTS[self.name, int(found["own"])])
        aliases = {"0.0.0.0": self.name, f"{NAME}-client": f"{NAME}-0"}
        pod = aliases.get(found["host"], found["host"].partition(".")[0])
        return f"127.0.0.1:{PORTS[pod, int(found['port'])]}"

    def localize(self, container: Object, text: str) -> str:
        text = text.replace("$(POD_NAME)", self.name)
        text = ADDRESS.sub(self.local_address, text).replace("=0.0.0.0", "=127.0.0.1")
        mounts = {it["mountPath"]: self.directory / it["name"] for it in container["volumeMounts"]}
        return re.sub(r"(?:^|(?<==))/[-\w]+", lambda path: str(mounts[path[0]]), text)

    def environment(self, container: Object) -> dict[str, str]:
        variables = {"PATH": f"{self.directory}:/usr/bin:/bin"}
        for variable in container["env"]:
            if "value" in variable:
                value = self.localize(container, variable["value"])
            elif secret := variable["valueFrom"].get("secretKeyRef"):
                value = self.manifest.secret(secret["name"])[secret["key"]]
            else:
                assert variable["valueFrom"] == {"fieldRef": {"fieldPath": "metadata.name"}}
                value = self.name
            variables[variable["name"]] = value
        return variables

    def launch(self, container: Object) -> None:
        words = container["command"] + container.get("args", [])
        command = [self.localize(container, word) for word in words]
        self.process = processes.start(self.name, command, self.environment(container))

    def start(self, program: Path = PROGRAM) -> None:
        (self.directory / "etcd").unlink(missing_ok=True)
        (self.directory / "etcd").symlink_to(program)
        self.waiting = [*self.spec.get("initContainers", []), self.container]
        self.launch(self.waiting.pop(0))

    def advance(self) -> bool:
        """Starts the next container if one has ended. Returns whether the last one has started."""
        status = self.process.poll()
        assert not status, f"{self.name} exited with {status}: see {self.name}.log"
        if status == 0 and self.waiting:
            self.launch(self.waiting.pop(0))
        return not self.waiting

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(60) == 0, f"see {self.name}.log"

    def execute(self, *command: str) -> str:
        """Like kubectl exec."""
        words = [self.localize(self.container, word) for word in command]
        env = self.environment(self.container)
        return subprocess.check_output(words, env=env, text=True, timeout=60)
