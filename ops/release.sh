#!/usr/bin/env bash
# Writes a release into an empty directory: an archive and two Debian packages for Linux on x86-64 and on arm64,
# the list of dependencies with their licences, and the checksums of all these.
#
#   ops/release.sh DIR            builds the programs. Requires Linux, rustup, cargo-zigbuild, zig and cargo-deb
#   ops/release.sh DIR PROGRAM    takes a program that is built already, and makes no package
set -euo pipefail

architectures=(x86_64 aarch64)
# The programs need only this glibc or a later one, which Cargo.toml repeats for the package. Static ones would
# have musl, and reach only 0.5 to 0.8 times the rate of a build with glibc in `cargo bench --bench kubernetes`.
glibc=2.17

fail() {
  echo "$0: $2" >&2
  exit "$1"
}

# Makes the archive of a program for an architecture. Its layout is that of /usr/local.
archive() {
  local name="etcd-$version-linux-$2"
  local share="$staging/$name/share"
  install -D "$1" "$staging/$name/bin/etcd"
  install -D -m 644 -t "$share/man/man1" "$generated"/man/*
  install -D -m 644 "$generated/etcd.bash" "$share/bash-completion/completions/etcd"
  install -D -m 644 -t "$share/zsh/site-functions" "$generated/_etcd"
  install -D -m 644 -t "$share/doc/etcd" "$generated"/DEPENDENC*
  cp -rL --parents LICENSE ./*.md docs examples/{go,javascript,python} tests/page/*.png ops/{alerts.yml,chart,dashboard.json,etcd*,kubeadm-mirror.yaml} "$share/doc/etcd"
  sed -i 's|^ExecStart=[^ ]*|ExecStart=/usr/local/bin/etcd|' "$share"/doc/etcd/ops/*.service
  tar -C "$staging" --sort=name --owner=0 --group=0 --mode=go+rX,go-w -czf "$out/$name.tar.gz" "$name"
}

# Prints the directory of the build for an architecture.
built() { echo "${CARGO_TARGET_DIR:-target}/$1-unknown-linux-gnu/release"; }

build() {
  rustup target add "$1-unknown-linux-gnu"
  CARGO_PROFILE_RELEASE_STRIP=symbols cargo zigbuild --release --locked --no-default-features --features s3,aws-lc-rs \
    --target "$1-unknown-linux-gnu.$glibc"
}

package() {
  rm -rf "$(built "$1")/generated"
  cp -r "$generated" "$(built "$1")/generated"
  local variant
  for variant in portable portable-mirror; do
    cargo deb --no-build --no-strip --locked --variant "$variant" --target "$1-unknown-linux-gnu" --output "$out/"
  done
}

if (($# < 1 || $# > 2)) || [[ $1 == -* ]]; then
  fail 2 "usage: $0 DIR [PROGRAM]"
fi
[ "$(uname -s)" = Linux ] || fail 1 'a release is made on Linux'
mkdir -p "$1"
out=$(realpath "$1")
[ -z "$(ls -A "$out")" ] || fail 1 "cannot write a release to $1: it is not empty"
given=${2:+$(realpath -e "$2")}
cd "$(dirname "$0")/.."
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT
generated="$staging/generated"

if [ -n "$given" ]; then
  program="$staging/etcd"
  install --strip "$given" "$program"
else
  command -v cargo-zigbuild >/dev/null || fail 1 'cargo-zigbuild is missing; run pip install cargo-zigbuild, which brings zig'
  cargo deb --version >/dev/null 2>&1 || fail 1 'cargo-deb is missing; run cargo install cargo-deb'
  for architecture in "${architectures[@]}"; do build "$architecture"; done
  program="$(built "$(uname -m)")/etcd"
fi
version=$("$program" --version | awk 'NR == 1 { print $2 }')
ops/generate.sh "$program" "$generated"
cp "$generated/DEPENDENCIES.txt" "$out"

if [ -n "$given" ]; then
  archive "$program" "$(uname -m)"
else
  for architecture in "${architectures[@]}"; do
    archive "$(built "$architecture")/etcd" "$architecture"
    package "$architecture"
  done
fi

(cd "$out" && sha256sum -- *) >"$staging/SHA256SUMS"
mv "$staging/SHA256SUMS" "$out"
