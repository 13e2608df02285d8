"""Reads the OpenAPI description, and checks responses against it."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from jsonschema import Draft202012Validator

FILE = Path(__file__).resolve().parents[2] / "docs/reference/openapi.yaml"
METHODS = ("get", "put", "post", "delete")
NDJSON = "application/x-ndjson"
STATE_HEADERS = ("x-etcd-index", "x-etcd-time", "x-etcd-cluster-id", "x-raft-index", "x-raft-term")

# A part of a YAML or JSON document.
Node = Any


@dataclass
class Response:
    status: int
    # The names are in lower case.
    headers: dict[str, str]
    body: bytes

    @property
    def content_type(self) -> str:
        return self.headers.get("content-type", "").partition(";")[0]

    def documents(self) -> list[Node]:
        """Parses a body that has any number of JSON documents."""
        documents = []
        rest = self.body.decode().strip()
        while rest:
            document, end = json.JSONDecoder().raw_decode(rest)
            documents.append(document)
            rest = rest[end:].lstrip()
        return documents


@dataclass
class Operation:
    method: str
    path: str
    parameters: list[Node]
    responses: dict[str, Node]
    # Whether it needs no credentials.
    is_open: bool

    def check(self, response: Response) -> None:
        """Raises an exception unless the response is as described."""
        described = self.responses.get(str(response.status))
        assert described, f"status {response.status} is not described"
        check_headers(described["headers"], response.headers)

        if "content" not in described:
            assert not response.body, "the response must have no body"
            return
        assert response.content_type in described["content"], f"type {response.content_type} is not described"
        content = described["content"][response.content_type]
        schema = content["x-itemSchema"] if response.content_type == NDJSON else content.get("schema", {})
        for document in self.parse(response):
            validate(schema, document)

    def parse(self, response: Response) -> list[Node]:
        """Returns the parts of a body that the schema describes."""
        if response.content_type == NDJSON:
            return [json.loads(line) for line in response.body.split(b"\n") if line]
        if response.content_type != "application/json":
            return []
        if self.path.startswith("/v1/list/"):
            return response.documents()
        return [json.loads(response.body)]


def load() -> Node:
    """Returns the description without references, and stricter than clients need it.

    An object may have no other fields than its own, and `default` is replaced by the statuses that it lists.
    """
    text = FILE.read_text()
    assert not any(isinstance(it, yaml.AliasToken) for it in yaml.scan(text)), "OpenAPI Generator refuses many aliases"
    root = yaml.safe_load(text)
    description = expand(root, root)
    common = re.findall(r"^\* (\d{3}):", root["components"]["responses"]["Error"]["description"], re.MULTILINE)
    for _, _, operation in each_operation(description):
        responses = operation["responses"]
        responses.update(dict.fromkeys(common, responses.pop("default")))
        close_objects(responses)
    description["components"] = {"securitySchemes": root["components"]["securitySchemes"]}
    return description


def operations() -> dict[str, Operation]:
    """Returns the operations by their ids."""
    description = load()
    found = {}
    for method, path, operation in each_operation(description):
        parameters = description["paths"][path].get("parameters", []) + operation.get("parameters", [])
        is_open = operation.get("security") == []
        found[operation["operationId"]] = Operation(method.upper(), path, parameters, operation["responses"], is_open)
    return found


def each_operation(description: Node) -> Iterator[tuple[str, str, Node]]:
    for path, item in description["paths"].items():
        for method in METHODS:
            if method in item:
                yield method, path, item[method]


def expand(node: Node, root: Node) -> Node:
    """Copies a node, with each reference replaced by its target."""
    if isinstance(node, list):
        return [expand(item, root) for item in node]
    if not isinstance(node, dict):
        return node

    own = {name: expand(value, root) for name, value in node.items() if name != "$ref"}
    if "$ref" not in node:
        return own
    target = root
    for name in node["$ref"].split("/")[1:]:
        target = target[name]
    return expand(target, root) | own


def close_objects(node: Node) -> None:
    if isinstance(node, list):
        for item in node:
            close_objects(item)
    elif isinstance(node, dict):
        if "properties" in node:
            node.setdefault("additionalProperties", False)
        close_objects(list(node.values()))


def check_headers(described: dict[str, Node], headers: dict[str, str]) -> None:
    described = {name.lower(): header for name, header in described.items()}
    required = [name for name, header in described.items() if header.get("required")]
    for name in (*required, *STATE_HEADERS):
        assert name in headers, f"header {name} is missing"

    for name, text in headers.items():
        if name in described:
            schema = described[name]["schema"]
            validate(schema, text if schema["type"] == "string" else json.loads(text))
        else:
            assert not name.startswith(("x-etcd-", "x-raft-", "x-accel-")), f"header {name} is not described"


def validate(schema: Node, document: Node) -> None:
    validator = Draft202012Validator(schema, format_checker=Draft202012Validator.FORMAT_CHECKER)
    errors = [f"{error.json_path}: {error.message}" for error in validator.iter_errors(document)]
    assert not errors, errors
