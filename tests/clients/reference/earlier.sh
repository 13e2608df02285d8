#!/usr/bin/env bash
# Builds the server of etcd in a version such as 3.5.21, unless it is built already. Prints its folder.
set -euo pipefail
cd "$(dirname "$0")/../../.."
place="$(realpath -m "${CARGO_TARGET_DIR:-target}")/clients/etcd-$1"

if [ ! -x "$place/etcd" ]; then
  mkdir -p "$place"
  cd "$place"
  [ -e go.mod ] || go mod init earlier >&2
  go get "go.etcd.io/etcd/server/v3@v$1" >&2
  CGO_ENABLED=0 go build -buildvcs=false -o etcd go.etcd.io/etcd/server/v3 >&2
fi
echo "$place"
