#!/usr/bin/env bash
# Builds the etcd that go.mod names with its tools, a program with its Go client, and one with its descriptors, unless they
# are built already. Prints their folder. Exits with status 3 if Go is missing or too old, or cannot fetch the modules.
set -euo pipefail
cd "$(dirname "$0")/../../.."
module=tests/clients/reference

# Other sources give another folder.
sources=$(cat "$module/go.sum" "$module"/*/main.go | cksum | cut -d' ' -f1)
place="$(realpath -m "${CARGO_TARGET_DIR:-target}")/clients/reference-$sources"

build() {
  # Without optimisations and debug information, the build takes much less time.
  CGO_ENABLED=0 go build -C "$module" -buildvcs=false -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' \
    -o "$place/$1" "$2" >&2
}

if [ ! -x "$place/client" ]; then
  go -C "$module" mod download >&2 || exit 3
  mkdir -p "$place"
  build etcd go.etcd.io/etcd/server/v3
  build samples ./samples
  build client ./client
fi
for tool in etcdctl etcdutl; do
  [ -x "$place/$tool" ] || build "$tool" "go.etcd.io/etcd/$tool/v3"
done
echo "$place"
