#!/usr/bin/env bash
# Fetches etcd 3.4.23 and etcdctl from Debian 12's packages, unless they are there already, and prints the
# folder with both programs. They are only unpacked, as the package would start a service. Exits with status 3 if
# they cannot be fetched.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Later releases of Debian have etcd 3.5. Only Debian's own revision of the package may vary.
version=3.4.23
download() { timeout 300 apt-get download "etcd-server=$version-*" "etcd-client=$version-*"; }

place="$(realpath -m "${CARGO_TARGET_DIR:-target}")/clients/etcd"
if [ ! -x "$place/usr/bin/etcd" ] || [ ! -x "$place/usr/bin/etcdctl" ]; then
  mkdir -p "$place"
  command -v apt-get >/dev/null || exit 3
  (
    cd "$place"
    download || { timeout 120 apt-get update && download; } || exit
    for package in ./*.deb; do
      dpkg -x "$package" .
    done
    rm ./*.deb
  ) >&2 || exit 3
fi
if ! "$place/usr/bin/etcd" --version | grep -Fx "etcd Version: $version" >/dev/null; then
  echo "$0: $place has another version than $version; remove that folder" >&2
  exit 1
fi
echo "$place/usr/bin"
