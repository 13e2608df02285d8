#!/usr/bin/env bash
# Builds the last release, or that of a given commit, from the history of this repository, unless it is
# built already. Prints the path of its program. Exits with status 3 if there is no such history.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/last-release/common.sh

root=$PWD

build_release() {
  local entry=$PWD place="$target/last-release/$commit"
  cd "$root"
  unpack "$place/source"
  share_dependencies "$place/source/Cargo.toml" "$place"
  # Builds one small test too, so that the features are those of a test build.
  cargo build --quiet --workspace --test tidy --manifest-path "$place/source/Cargo.toml"
  cp "$place/debug/etcd" "$entry"
  rm -r "$place"
}

# A release never changes, so all checkouts share its program.
folder=$(cached "release-$commit" build_release)
echo "$folder/etcd"
