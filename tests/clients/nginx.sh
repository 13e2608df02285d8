#!/usr/bin/env bash
# Fetches nginx from Debian's packages, unless it is there already, and prints the path of its program. It
# is only unpacked, as the package would start a service. Exits with status 3 if it cannot be fetched or run.
set -euo pipefail
cd "$(dirname "$0")/../.."

place="$(realpath -m "${CARGO_TARGET_DIR:-target}")/clients/nginx"
if [ ! -x "$place/usr/sbin/nginx" ]; then
  mkdir -p "$place"
  (cd "$place" && timeout 300 apt-get download nginx && dpkg -x nginx_*.deb . && rm nginx_*.deb) >&2 || exit 3
fi
"$place/usr/sbin/nginx" -v >&2 || exit 3
echo "$place/usr/sbin/nginx"
