#!/usr/bin/env bash
# Builds the last release, or that of a given commit, from the history of this repository, unless it is
# built already. Prints the path of its program. Exits with status 3 if there is no such history.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/last-release/common.sh

# A release never changes, so all checkouts share its program.
program="${XDG_CACHE_HOME:-$HOME/.cache}/etcd-first/releases/$commit/etcd"
place="$target/last-release/$commit"
if [ ! -x "$program" ]; then
  unpack "$place/source"
  share_dependencies "$place/source/Cargo.toml" "$commit"
  # Builds one small test too, so that the features are those of a test build.
  CARGO_TARGET_DIR="$place" \
    cargo build --quiet --workspace --test tidy --manifest-path "$place/source/Cargo.toml" >&2
  # An interrupted copy must not count as the program.
  install -D "$place/debug/etcd" "$program.$$"
  mv "$program.$$" "$program"
fi
echo "$program"
