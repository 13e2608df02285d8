#!/usr/bin/env bash
# Builds the Debian packages etcd-first and etcd-first-mirror in target/debian, for this computer.
# Requires cargo-deb.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo build --release --locked --no-default-features --features s3,aws-lc-rs
release="${CARGO_TARGET_DIR:-target}/release"
rm -rf "$release/generated"
ops/generate.sh "$release/etcd" "$release/generated"
cargo deb --no-build --locked "$@"
cargo deb --no-build --locked --variant mirror "$@"
