#!/usr/bin/env bash
# Records a directory that release 0.6.0 restores from a mixture: record-mixture.sh PROGRAM FOLDER.
# README.md describes the result.
set -euo pipefail
program=$(realpath "$1")
mkdir "$2"
cd "$2"
work=$(mktemp -d)
first=$work/first
place=$work/place
trap 'kill "$machine" 2>/dev/null || true; rm -rf "$work"' EXIT

etcd() { "$program" "$@" >/dev/null; }

"$program" -d "$first" -n recorded -c 0 -s 0 --ballast-bytes 0 2>"$work/log" &
machine=$!
until grep -q ' ready in ' "$work/log"; do
  kill -0 "$machine"
  sleep 0.1
done
url=$(sed -n 's/.*clients: \([^ ]*\) .*/\1/p' "$work/log")

# A backup with three files. The second sets /lock, the third compares and erases that value.
for write in '/balance 100' '/lock token'; do
  etcd set /other 1 -d "$first"
  etcd set /other 2 -d "$first"
  # shellcheck disable=SC2086
  etcd set $write -d "$first"
  # A file with an erasure does not grow.
  etcd erase /other -d "$first"
  etcd backup make "$place" -d "$first"
done
# If /lock is "token", this sets /balance to 200.
curl --silent --show-error --fail "$url/v3/kv/txn" >/dev/null -d '{
  "compare":[{"key":"L2xvY2s=","target":"VALUE","value":"dG9rZW4="}],
  "success":[{"request_put":{"key":"L2JhbGFuY2U=","value":"MjAw"}}]}'
etcd set /lock next -d "$first"
etcd backup make "$place" -d "$first"
etcd backup erase "$place"
cp -R "$place" "$work/original"
etcd erase /lock -d "$first"
etcd backup make "$place" -d "$first"
etcd backup erase "$place"
kill "$machine"
wait "$machine"

# The first two files after that erasure, and the third one before it.
redacted=("$place"/*/*/archive/*)
original=("$work"/original/*/*/archive/*)
rm "${redacted[@]:2}"
cp "${original[2]}" "$(dirname "${redacted[0]}")"
etcd restore "$place" -d data

# The rest of the segment is preallocated zeros.
truncate --size 8KiB data/wal/wal-1
rm -rf data/{LOCK,ballast,drafts}
