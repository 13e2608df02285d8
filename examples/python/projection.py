"""Keeps a table of all keys in SQLite. It needs only Python's standard library.

    python3 projection.py keys.db log.jsonl      # a recording, a directory or a backup
    python3 projection.py keys.db http://127.0.0.1:4001 http://127.0.0.1:4002
    sqlite3 keys.db 'SELECT key, value FROM keys'

It can be killed at any time. The next run continues where the table is, with any source.
ETCD_TOKEN has a token of root, and SSL_CERT_FILE the certificate authority for https.
"""

import http.client
import itertools
import json
import os
import sqlite3
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterable
from http import HTTPStatus

# A machine sends a heartbeat every 15 s.
SILENCE_SECONDS = 45
PAUSE_SECONDS = 0.5

SCHEMA = """
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS keys (key TEXT PRIMARY KEY, value TEXT, expiration TEXT);
    CREATE TABLE IF NOT EXISTS bookmark (one INTEGER PRIMARY KEY, text TEXT);
    INSERT OR IGNORE INTO bookmark VALUES (1, '');
"""


class GoneError(Exception):
    """A machine does not have the history after the bookmark."""


def open_table(path: str) -> sqlite3.Connection:
    # The table has all values, so only its owner may read it.
    os.umask(0o077)
    database = sqlite3.connect(path)
    database.executescript(SCHEMA)
    return database


def bookmark(database: sqlite3.Connection) -> str:
    """Returns where the table is. Discards the lines that no bookmark has followed."""
    database.rollback()
    return database.execute("SELECT text FROM bookmark").fetchone()[0]


def fold(database: sqlite3.Connection, lines: Iterable[bytes]) -> None:
    """Applies the lines of a feed. One transaction stores the keys and their bookmark."""
    for text in lines:
        line = json.loads(text)
        match line["action"]:
            case "RESET":
                database.execute("DELETE FROM keys")
            case "GET" | "SET":
                row = (line["key"], line["value"], line.get("expiration"))
                database.execute("INSERT OR REPLACE INTO keys VALUES (?, ?, ?)", row)
            # An erased value is unknown. A later line has the one that replaced it.
            case "DELETE" | "EXPIRE" | "ERASED":
                database.execute("DELETE FROM keys WHERE key = ?", (line["key"],))
            case "REFRESH":
                update = "UPDATE keys SET expiration = ? WHERE key = ?"
                database.execute(update, (line["expiration"], line["key"]))
            case "GONE":
                raise GoneError(line["error"])
            case "ERROR":
                raise ConnectionError(line["error"])
        if "bookmark" in line:
            database.execute("UPDATE bookmark SET text = ?", (line["bookmark"],))
            database.commit()
        if line["action"] == "CAUGHT_UP":
            print("caught up", flush=True)


def read_log(database: sqlite3.Connection, path: str) -> None:
    """Folds a log to its end."""
    command = ["etcd", "log", "feed", path, "--start", "oldest", "--after", bookmark(database)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as feed:
        fold(database, feed.stdout or [])
    if feed.returncode != 0:
        sys.exit(feed.returncode)


def read_machine(database: sqlite3.Connection, url: str) -> None:
    """Folds the feed of one machine, until that fails."""
    token = os.environ.get("ETCD_TOKEN")
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    query = urllib.parse.urlencode({"start": "oldest", "after": bookmark(database)})
    request = urllib.request.Request(f"{url}/v1/feed?{query}", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=SILENCE_SECONDS) as feed:
            # A connection can end within a line.
            fold(database, (line for line in feed if line.endswith(b"\n")))
    except urllib.error.HTTPError as error:
        reason = error.read().decode().strip()
        if error.code == HTTPStatus.GONE:
            raise GoneError(reason) from error
        if error.code in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
            sys.exit(f"{url}: {reason}; set ETCD_TOKEN to a token of root")
        raise ConnectionError(reason) from error


def follow(database: sqlite3.Connection, urls: list[str]) -> None:
    """Folds a cluster for ever. If a machine fails, continues with the next."""
    # Each machine deletes its old history by itself, so another one may still have it.
    gone = 0
    for url in itertools.cycle(urls):
        try:
            read_machine(database, url)
        except GoneError as error:
            gone += 1
            if gone == len(urls):
                sys.exit(f"{url}: {error}; delete the database to begin again")
            continue
        except (OSError, http.client.HTTPException) as error:
            print(f"{url}: {error}", file=sys.stderr)
        gone = 0
        time.sleep(PAUSE_SECONDS)


def main() -> None:
    match sys.argv[1:]:
        case [path, first, *others] if "://" in first:
            follow(open_table(path), [first, *others])
        case [path, log]:
            read_log(open_table(path), log)
        case _:
            sys.exit("usage: projection.py DATABASE (LOG | URL...)")


if __name__ == "__main__":
    main()
