#!/usr/bin/env bash
# Makes the files of a release for this kind of computer: an archive, the Debian package, and their checksums.
#
#   ops/release.sh DIR            builds the program. Requires cargo-deb
#   ops/release.sh DIR PROGRAM    takes a program that is built already, and makes no package
set -euo pipefail

if (($# < 1 || $# > 2)) || [[ $1 == -* ]]; then
  echo "usage: $0 DIR [PROGRAM]" >&2
  exit 2
fi
mkdir -p "$1"
out=$(realpath "$1")
if [ -n "$(ls -A "$out")" ]; then
  echo "$0: cannot write a release to $1: it is not empty" >&2
  exit 1
fi
program=${2:+$(realpath -e "$2")}
cd "$(dirname "$0")/.."
if [ -z "$program" ]; then
  ops/deb.sh --output "$out/"
  program="${CARGO_TARGET_DIR:-target}/release/etcd"
fi

version=$("$program" --version | awk 'NR == 1 { print $2 }')
name="etcd-$version-$(uname -s | tr '[:upper:]' '[:lower:]')-$(uname -m)"
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT

# The layout is that of /usr/local.
share="$staging/$name/share"
mkdir -p "$share"/{bash-completion/completions,zsh/site-functions,doc/etcd/ops}
install -D --strip "$program" "$staging/$name/bin/etcd"
"$program" pages man "$share/man/man1"
"$program" pages complete bash >"$share/bash-completion/completions/etcd"
"$program" pages complete zsh >"$share/zsh/site-functions/_etcd"
cp -r LICENSE README.md docs "$share/doc/etcd"
cp ops/{alerts.yml,dashboard.json,etcd.service,etcd.toml} "$share/doc/etcd/ops"
tar -C "$staging" --sort=name --owner=0 --group=0 -czf "$out/$name.tar.gz" "$name"

(cd "$out" && sha256sum -- *) >"$staging/SHA256SUMS"
mv "$staging/SHA256SUMS" "$out"
