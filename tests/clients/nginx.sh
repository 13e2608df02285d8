#!/usr/bin/env bash
# Fetches nginx from Debian's packages, unless it is there already, and prints the path of its program. It
# is only unpacked, as the package would start a service. Exits with status 3 if it cannot be fetched or run.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/support/cache.sh

download() { timeout 300 apt-get download nginx; }

unpack() {
  download || { timeout 120 apt-get update && download; } || exit 3
  dpkg -x nginx_*.deb .
  rm nginx_*.deb
}

folder=$(cached "nginx-$(checksum </etc/os-release)" unpack)
"$folder/usr/sbin/nginx" -v >&2 || exit 3
echo "$folder/usr/sbin/nginx"
