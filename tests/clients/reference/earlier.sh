#!/usr/bin/env bash
# Builds the server of etcd in a version such as 3.5.21, unless it is built already. Prints its folder.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/cache.sh

build() {
  go mod init earlier
  go get "go.etcd.io/etcd/server/v3@v$1"
  CGO_ENABLED=0 go build -buildvcs=false -o etcd go.etcd.io/etcd/server/v3
}

cached "etcd-$1" build "$1"
