#!/usr/bin/env python3
"""Print the table with which Kubernetes objects are decoded. It needs Go, to download k8s.io/api.

usage: ops/kubernetes_schema.py > src/base/decode/kubernetes/schema.txt

Numbers and types come from generated.proto. Only the Go structs tell how a field appears in YAML.
"""

import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path

MINOR, PATCH = 37, 2
VERSION = f"v0.{MINOR}.{PATCH}"
# Alpha and beta versions that this release no longer served are left out.
OLDEST_MINOR = 33
HEADER = f"""\
# The stored kinds of Kubernetes 1.{MINOR}, written by ops/kubernetes_schema.py. schema.rs has the syntax.
# Derived from k8s.io/api and k8s.io/apimachinery {VERSION}: Copyright The Kubernetes Authors, Apache-2.0."""

SCALARS = {"string": "string", "bytes": "bytes", "bool": "bool", "int32": "int", "int64": "int"}
# Messages that have their own form in YAML.
SPECIAL = {
    "k8s.io.apimachinery.pkg.api.resource.Quantity": "quantity",
    "k8s.io.apimachinery.pkg.apis.meta.v1.FieldsV1": "json",
    "k8s.io.apimachinery.pkg.apis.meta.v1.MicroTime": "microtime",
    "k8s.io.apimachinery.pkg.apis.meta.v1.Time": "time",
    "k8s.io.apimachinery.pkg.runtime.RawExtension": "json",
    "k8s.io.apimachinery.pkg.util.intstr.IntOrString": "intstr",
}
# Stands for a message that contains itself, until it has a name.
ITSELF = "@"
FIELD = re.compile(r"^  (optional|repeated|map)(?:<string,)? ([\w.]+)>? (\w+) = (\d+);", re.MULTILINE)
GO_FIELD = re.compile(r'^\t([\w.]+)\s+(\S*)\s*`.*?json:"([^"]*)"', re.MULTILINE)


@cache
def module(name: str) -> Path:
    command = ["go", "mod", "download", "-json", f"k8s.io/{name}@{VERSION}"]
    with tempfile.TemporaryDirectory() as outside:
        return Path(json.loads(subprocess.check_output(command, cwd=outside))["Dir"])


@cache
def source(package: str, pattern: str) -> str:
    _, _, name, *path = package.split(".")
    files = sorted(module(name).joinpath(*path).glob(pattern))
    return "\n".join(file.read_text() for file in files if not file.name.endswith("_test.go"))


@cache
def blocks(package: str, files: str, opening: str) -> dict[str, str]:
    pattern = rf"^{opening} ?\{{(\}}|.*?^\}})"
    return dict(re.findall(pattern, source(package, files), re.MULTILINE | re.DOTALL))


def messages(package: str) -> dict[str, str]:
    return blocks(package, "generated.proto", r"message (\w+)")


def stored_kinds(package: str) -> Iterator[str]:
    """Yields the kinds that can be listed."""
    pattern = r"\*(\w+)\) APILifecycleRemoved.*\n\treturn 1, (\d+)"
    removed = dict(re.findall(pattern, source(package, "*lifecycle.go")))
    for name, body in messages(package).items():
        is_stored = f"{name}List" in messages(package) or name == "RangeAllocation"
        if is_stored and ".ObjectMeta " in body and int(removed.get(name, MINOR)) > OLDEST_MINOR:
            yield name


def api_version(package: str) -> str:
    [group] = re.findall(r'GroupName = "(.*)"', source(package, "register.go"))
    return f"{group}/{package.rpartition('.')[2]}".lstrip("/")


class Table:
    """The fields of messages by their names. Equal messages of several versions share a line."""

    def __init__(self) -> None:
        self.lines: dict[str, str] = {}
        self.names = SCALARS | SPECIAL

    def type_of(self, package: str, written: str) -> str:
        is_local = written not in SCALARS and not written.startswith(".")
        full = f"{package}.{written}" if is_local else written.lstrip(".")
        if full not in self.names:
            self.names[full] = self.add(*full.rsplit(".", 1))
        return self.names[full]

    def add(self, package: str, message: str) -> str:
        go = source(package, "*.go")
        if f"\ntype {message} []string" in go:
            return "strings"
        if alias := re.search(rf"\ntype {message} (v\w+\.\w+)\n", go):
            return self.type_of(package.rpartition(".")[0], alias[1])
        if f" {message}) MarshalJSON(" in go:
            raise SystemExit(f"{package}.{message} has its own form in JSON: add it to SPECIAL")
        line = " ".join(text for _, text in sorted(self.fields(package, message)))
        group, version = package.split(".")[-2:]
        names = [message, f"{group}.{message}", f"{group}.{version}.{message}"]
        return next(name for name in names if self.lines.setdefault(name, line) == line)

    def fields(self, package: str, message: str) -> Iterator[tuple[int, str]]:
        struct = blocks(package, "*.go", r"type (\w+) struct")[message]
        tags = [tag for tag in GO_FIELD.findall(struct) if not tag[0].endswith("TypeMeta")]
        # Both files have the fields in the same order.
        pairs = zip(FIELD.findall(messages(package)[message]), tags, strict=True)
        for (label, written, _, number), (_, go_type, tag) in pairs:
            name, *options = tag.split(",")
            is_plain = label == "optional" and written in SCALARS and not go_type.startswith("*")
            is_omitted = "omitzero" in options or (is_plain and "omitempty" in options)
            shape = {"repeated": "[]", "map": "{}"}.get(label, "?" if is_omitted else "")
            of = ITSELF if written == message else self.type_of(package, written)
            yield int(number), f"{number}:{name}:{of}{shape}"


def main() -> None:
    folders = [file.parent for file in module("api").glob("*/*/generated.proto")]
    # Stable versions come first, and get the short names.
    folders.sort(key=lambda it: (it.parent.name != "core", len(it.name), it))
    table = Table()
    print(HEADER, end="\n\n")
    for package in (f"k8s.io.api.{it.parent.name}.{it.name}" for it in folders):
        if kinds := [table.type_of(package, kind) for kind in stored_kinds(package)]:
            print("apiVersion", api_version(package), *kinds)
    print()
    for name, line in sorted(table.lines.items()):
        print(f"{name} {line.replace(ITSELF, name)}".rstrip())


if __name__ == "__main__":
    main()
