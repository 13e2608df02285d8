#!/usr/bin/env bash
# Builds the etcd that go.mod names with its tools, a program with its Go client, and one with its descriptors, unless they
# are built already. Prints their folder. Exits with status 3 if Go is missing or too old, or cannot fetch the modules.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/cache.sh
module=$PWD/tests/clients/reference

build() {
  # Without optimisations and debug information, the build takes much less time.
  CGO_ENABLED=0 go build -C "$module" -buildvcs=false -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' \
    -o "$PWD/$1" "$2"
}

build_all() {
  go -C "$module" mod download || exit 3
  build etcd go.etcd.io/etcd/server/v3
  build etcdctl go.etcd.io/etcd/etcdctl/v3
  build etcdutl go.etcd.io/etcd/etcdutl/v3
  build samples ./samples
  build client ./client
}

sources=$(cat "$module/go.sum" "$module"/*/main.go | checksum)
cached "reference-$sources" build_all
