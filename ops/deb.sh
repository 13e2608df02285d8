#!/usr/bin/env bash
# Builds the Debian package target/debian/etcd-first_*.deb. Requires cargo-deb.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo build --release --locked --features s3,aws-lc-rs
release="${CARGO_TARGET_DIR:-target}/release"
rm -rf "$release/pages"
"$release/etcd" pages man "$release/pages/man"
"$release/etcd" pages complete bash >"$release/pages/etcd.bash"
"$release/etcd" pages complete zsh >"$release/pages/_etcd"
gzip -9n "$release"/pages/man/*.1
cargo deb --no-build --locked "$@"
