#!/usr/bin/env bash
# Fetches etcd 3.4.23 and etcdctl from Debian 12's packages, unless they are there already, and prints the
# folder with both programs. They are only unpacked, as the package would start a service. Exits with status 3 if
# they cannot be fetched.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/support/cache.sh

# Later releases of Debian have etcd 3.5. Only Debian's own revision of the package may vary.
version=3.4.23
download() { timeout 300 apt-get download "etcd-server=$version-*" "etcd-client=$version-*"; }

unpack() {
  download || { timeout 120 apt-get update && download; } || exit 3
  for package in ./*.deb; do
    dpkg -x "$package" .
  done
  rm ./*.deb
  usr/bin/etcd --version | grep -Fx "etcd Version: $version"
}

folder=$(cached "etcd-$version" unpack)
echo "$folder/usr/bin"
