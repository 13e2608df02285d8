#!/usr/bin/env bash
# Builds the etcd that go.mod names, unless it is built already, and prints the path of its program.
# Exits with status 3 if Go is missing or too old, or cannot fetch the modules.
set -euo pipefail
cd "$(dirname "$0")/../../.."
module=tests/clients/reference

# Another version of a module gives another folder.
place="$(realpath -m "${CARGO_TARGET_DIR:-target}")/clients/reference-$(cksum <"$module/go.sum" | cut -d' ' -f1)"
if [ ! -x "$place/etcd" ]; then
  go -C "$module" mod download >&2 || exit 3
  mkdir -p "$place"
  # Without optimisations and debug information, the build takes much less time.
  CGO_ENABLED=0 go build -C "$module" -buildvcs=false -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' \
    -o "$place/etcd" go.etcd.io/etcd/server/v3 >&2
fi
echo "$place/etcd"
