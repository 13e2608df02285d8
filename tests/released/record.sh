#!/usr/bin/env bash
# Records the files of a release, and its responses about them: record.sh PROGRAM FOLDER.
# README.md describes the result.
set -euo pipefail
program=$(realpath "$1")
mkdir "$2"
cd "$2"
log=$(mktemp)
trap 'kill "$machine" 2>/dev/null || true; rm -f "$log"' EXIT

etcd() { "$program" "$@" -d data >/dev/null; }
has() { "$program" "$@" --help >/dev/null 2>&1; }
request() { curl --silent --show-error --fail "$url$1" "${@:2}"; }
v3() { request "/v3/$1" -d "$2" >/dev/null; }
is_erased() { "$program" status -d data | grep ': done' >/dev/null; }

eventually() {
  for _ in $(seq 600); do
    "$@" && return
    sleep 0.1
  done
  echo "$0: never succeeded: $*" >&2
  exit 1
}

# Enough for sealed files, checkpoints and a key index.
fill() {
  for number in $(seq "$1"); do
    etcd set /app/counter "$(printf '%0300d' "$number")"
    sleep 0.1
  done
}

"$program" --version >version.txt
flags=(-d data -n recorded -c 0 -s 0 -m 4 --segment-bytes 8KiB --checkpoint-bytes 500 --ballast-bytes 0)
# Up to 0.8.0, --help has all flags.
if { "$program" --help-all 2>/dev/null || "$program" --help; } | grep -e --backup-retain >/dev/null; then
  flags+=(--backup-to shortened --backup-interval 100ms --backup-retain 3s)
fi
"$program" "${flags[@]}" 2>"$log" &
machine=$!
eventually grep -q ' ready in ' "$log"
url=$(sed -n 's/.*clients: \([^ ]*\) .*/\1/p' "$log")

etcd set /app/text 'grüße'
etcd set /app/leaked hunter2
etcd set /app/leaked rotated
# /app/bytes is FF 00 FE, and then 80 81 with a lease of 30 years.
v3 kv/put '{"key":"L2FwcC9ieXRlcw==","value":"/wD+"}'
v3 lease/grant '{"ID":7,"TTL":950000000}'
v3 kv/put '{"key":"L2FwcC9ieXRlcw==","value":"gIE=","lease":7}'
etcd set /app/gone 1
etcd delete /app/gone
fill 10
if has erase; then
  # The key is /app/ and the byte FF.
  v3 kv/put '{"key":"L2FwcC//","value":"AAE="}'
  etcd erase /app/leaked
  eventually is_erased
fi
fill 80
v3 kv/put '{"key":"L2FwcC9sYXN0","value":"/v8A"}'

for path in 'keys/app/text?at=3' 'keys/app/bytes?at=6' history/app/{text,leaked,bytes,gone,last} 'diff/app?from=5&to=20' list/app; do
  printf '> /v1/%s\n%s\n' "$path" "$(request "/v1/$path")"
done >responses.txt

echo secret | etcd user add root
etcd auth enable
request /v3/maintenance/snapshot -u root:secret -d '{}' | sed -n 's/.*"blob":"\([^"]*\)".*/\1/p' | base64 -d >snapshot.db
etcd backup make "$PWD/backup"
if has backup keygen; then
  etcd backup make "$PWD/encrypted" --recipient "$("$program" backup keygen identity.txt)"
fi
kill "$machine"
wait "$machine"
rm -rf data/{LOCK,ballast,drafts}
