"""What Schemathesis loads for `fuzz.py`: changes to its requests, and the check of responses."""

import random
from typing import Any

import schemathesis
from description import Response, operations

OPERATIONS = {(operation.method, operation.path): operation for operation in operations().values()}

# The share of the requests for a key that are simplified, and that of their fields that stay.
SIMPLIFIED_SHARE = 0.6
KEPT_SHARE = 0.25


@schemathesis.hook
def before_call(_context: object, case: Any, _options: object) -> None:
    # The same case gets the same choices, which shrinking relies on.
    choices = random.Random(repr((case.path_parameters, case.query, case.body)))
    if "key" in (case.path_parameters or {}) and choices.random() < SIMPLIFIED_SHARE:
        simplify(case, choices)

    # Without a prefix, the request is one of getKey, for the root.
    prefix = (case.query or {}).get("prefix")
    if (case.method.upper(), case.path) == ("GET", "/v1/keys") and not (isinstance(prefix, str) and prefix):
        case.query = (case.query or {}) | {"prefix": "/"}

    # These requests may wait for an event or an index.
    query = case.query or {}
    if case.path.startswith("/v1/watch/") or "stream" in query or "min_index" in query:
        case.query = query | {"timeout": 0.02}


def simplify(case: Any, choices: random.Random) -> None:
    """Names a key of the examples, and drops most fields: nearly all random combinations of them are refused."""
    case.path_parameters = {"key": choices.choice(("app", "app%2Fport", "app%2Fdb%2Fport"))}
    case.query = some_of(case.query or {}, choices)
    if isinstance(case.body, dict):
        case.body = some_of(case.body, choices)
    for header in ("Idempotency-Key", "If-Match", "If-None-Match"):
        if case.headers and choices.random() > KEPT_SHARE:
            case.headers.pop(header, None)


def some_of(fields: dict[str, object], choices: random.Random) -> dict[str, object]:
    """Keeps the fields that writes need, and none that conflicts with a key in the path."""
    kept = {}
    for name, value in fields.items():
        if name in ("exact", "key", "all"):
            continue
        if name in ("value", "at") or choices.random() < KEPT_SHARE:
            kept[name] = value
    return kept


@schemathesis.check
def described(_context: object, response: Any, case: Any) -> None:
    assert response.status_code != 500, "the machine reports an internal error"

    operation = OPERATIONS.get((case.method.upper(), case.path))
    if operation is None:
        assert response.status_code == 405, "the method is not described"
        return
    headers = {name.lower(): values[0] for name, values in response.headers.items()}
    operation.check(Response(response.status_code, headers, response.content))
