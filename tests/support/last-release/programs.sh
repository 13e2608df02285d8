#!/usr/bin/env bash
# Builds and runs the examples and the library tests of the last release, or of that of a given commit,
# unchanged, against the three library crates and the program of this version, and compares the two
# folds. `cargo test` must have built the program.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/last-release/common.sh

place="$target/last-release/programs"
old="$place/source"
unpack "$old"

# Its fold stays too, under another name, as the oracle of today's.
cp -r "$old/projections" "$old/released"
rm -r "$old/released/tests"
sed -i 's/^name = .*/name = "released"/' "$old/released/Cargo.toml"
# It refuses to compile beside a newer log format, which the oracle does not use.
grep -rlZ 'NEWEST.0 == FOLDED' "$old/released/src" | xargs -0 sed -i 's/NEWEST.0 == FOLDED/NEWEST.0 >= FOLDED/'
# Only its fold is compared. Its read models use a hidden method of the log that has changed since.
find "$old/released/src" -name feed.rs -exec sed -i 's/place.is_recording()/false/' {} +
cp tests/support/last-release/oracle.rs "$old/projections/tests"
mkdir "$old/projections/tests/random_log"
cp projections/tests/projections/random_log.rs "$old/projections/tests/random_log/mod.rs"

# One message names the newest log format, which has risen since.
find "$old/log/tests" -name later_words.rs \
  -exec sed -i 's/reads log formats up to [0-9]\+/reads log formats up to 11/' {} +

# The libraries are those of today. The root package stays only for its examples and their tests.
for crate in log projections follow; do
  rm -r "${old:?}/$crate/src"
  # With their times, so that they are compiled once for all releases.
  cp -rp "$crate/src" "$crate/Cargo.toml" "$old/$crate"
done
echo 'released = { path = "../released" }' >>"$old/projections/Cargo.toml"
cp Cargo.lock "$old"
# The SQLite example keeps the version of rusqlite that it was written for.
rusqlite=$(grep '^rusqlite = ' "$old/Cargo.toml")
sed -E -e '/^\[\[(bench|bin)\]\]/,/^$/d' -e "/^rusqlite = /c $rusqlite" Cargo.toml >"$old/Cargo.toml"
share_dependencies "$old/Cargo.toml" "$place"
# These programs use deprecated items on purpose. The warnings would hide everything else.
sed -i '/^\[workspace.lints.rust\]/a deprecated = "allow"' "$old/Cargo.toml"
rm -r "$old/src" "$old/benches" "$old/examples/sqlite/tests" "$old"/tests/*.rs "$old"/tests/*/main.rs
# The parts of the program are empty, too. Their manifests choose the features of the dependencies.
cp --parents src/*/Cargo.toml "$old"
for folder in "$old/src" "$old"/src/*/; do
  echo '//! Empty.' >"$folder/lib.rs"
done
# So the helpers of its tests get their cryptography from rustls.
sed -i 's/etcd_base::tls::provider()/Arc::new(rustls::crypto::ring::default_provider())/' "$old"/tests/support/*.rs
cat >"$old/tests/program/main.rs" <<'END'
//! The tests of the examples.
mod examples;
#[path = "../support/mod.rs"]
mod support;
END

in_old_workspace() {
  CARGO_BIN_EXE_etcd="$target/debug/etcd" cargo --quiet "$1" --workspace --manifest-path "$old/Cargo.toml" "${@:2}"
}
in_old_workspace build --examples --test '*'
in_old_workspace test --test '*'

# The SQLite example is a package of its own, whose test would run today's example.
rm -rf "$place/keys.db"* "$place/data"
"$target/debug/etcd" log import "$old/tests/recorded/workload.jsonl" --without-end -d "$place/data"
"$place/debug/examples/sqlite" "$place/keys.db" "$place/data" >/dev/null
grep -q /_etcd/cluster "$place/keys.db"*
