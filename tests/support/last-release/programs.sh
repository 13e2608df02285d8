#!/usr/bin/env bash
# Builds the programs that the manual and the examples of the last release show, unchanged, against the three
# library crates of this version, and runs them with its program. Also compares the two folds.
# `cargo test` must have built the program.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/last-release/common.sh

place="$target/last-release/programs"
release="$place/release"
workspace="$place/source"
examples="$place/debug/examples"
export PATH="$target/debug:$PATH"

# The workspace has today's libraries. The parts of the program are empty: their manifests only choose the
# features of the dependencies, so that those need not be compiled again.
add_libraries() {
  rm -rf "$workspace"
  mkdir -p "$workspace"
  cp -rp --parents Cargo.lock {log,projections,follow}/{Cargo.toml,src} src/*/Cargo.toml "$workspace"
  sed -E '/^\[\[(bench|bin)\]\]/,/^$/d' Cargo.toml >"$workspace/Cargo.toml"
  share_dependencies "$workspace/Cargo.toml" "$place"
  for folder in "$workspace/src" "$workspace"/src/*/; do
    echo '//! Empty.' >"$folder/lib.rs"
  done
}

# The code in docs/develop/replay.md is that of examples/holders.rs.
add_programs() {
  cp -r "$release/examples" "$workspace"
  # This test is of the example, and not a part of it.
  rm -r "$workspace/examples/sqlite/tests"
  # The SQLite example keeps the version of rusqlite that it was written for.
  sed -i "/^rusqlite = /c $(grep '^rusqlite = ' "$release/Cargo.toml")" "$workspace/Cargo.toml"
  {
    echo '//! The program in docs/develop/crates.md.'
    # The tests have no fixed port.
    awk '/^```/ { is_rust = /^```rust/; next } is_rust' "$release/docs/develop/crates.md" |
      sed 's|"http://127.0.0.1:4001"|std::env::var("URL")?|'
  } >"$workspace/examples/settings.rs"
}

# The fold of the release is the oracle of today's, under another name.
add_oracle() {
  local released="$workspace/released" tests="$workspace/projections/tests"
  mkdir -p "$released" "$tests/random_log"
  cp -r "$release/projections/Cargo.toml" "$release/projections/src" "$released"
  # Only it depends on elsa.
  sed -i -e 's/^name = .*/name = "released"/' -e 's/^elsa.workspace.*/elsa = "=1.11.2"/' "$released/Cargo.toml"
  # It refuses to compile beside a newer log format, which the oracle does not use.
  grep -rlZ 'NEWEST.0 == FOLDED' "$released/src" | xargs -0 sed -i 's/NEWEST.0 == FOLDED/NEWEST.0 >= FOLDED/'
  # Only its fold is compared. Its read models use a hidden method of the log that has changed since.
  sed -i 's/place.is_recording()/false/' "$released/src/read_model/feed.rs"
  echo 'released = { path = "../released" }' >>"$workspace/projections/Cargo.toml"
  cp tests/support/last-release/oracle.rs "$tests"
  cp projections/tests/projections/random_log.rs "$tests/random_log/mod.rs"
}

# prints TEXT COMMAND...
# Fails unless a command succeeds, and its output has a text.
prints() {
  local output
  output=$("${@:2}")
  if [[ $output != *"$1"* ]]; then
    printf '%s printed no "%s", but:\n%s\n' "${*:2}" "$1" "$output" >&2
    return 1
  fi
}

# awaits TEXT FILE
# Waits for at most a minute until a file has a text.
awaits() {
  for _ in {1..600}; do
    if grep -qsaF "$1" "$2"; then return; fi
    sleep 0.1
  done
  printf '%s has no "%s", but:\n%s\n' "$2" "$1" "$(<"$2")" >&2
  return 1
}

run_with_files() {
  local log="$release/examples/logs/lock.jsonl"
  prints $'alice released /lock\nbob lost /lock' "$examples/holders" "$log"
  prints $'4 /lock\n     1 refused' "$examples/changes" "$log"
  prints ' 1 /_etcd/machines/' "$examples/directories" "$log"
  prints 'complete, with the expected digest' "$examples/replay" <"$log"
  python3 -B "$release/examples/python/test_projection.py"
}

run_with_a_machine() {
  etcd -c 0 -s 0 -d data 2>machine.log &
  awaits 'became leader' machine.log
  local url
  url=$(sed -n 's/.* clients: \(http[^ ]*\) .*/\1/p' machine.log)

  prints 'alice holds the lock since command' "$examples/lock" "$url" alice

  # One setting comes from the file, and the other from the machine.
  etcd set -d data /app/name shop >/dev/null
  etcd log export -d data >log.jsonl
  etcd set -d data /app/port 80 >/dev/null
  URL=$url "$examples/settings" >settings.log &
  awaits 'ready, with 2 settings' settings.log

  "$examples/sqlite" keys.db log.jsonl >/dev/null
  prints shop python3 -c 'import sqlite3; print(*sqlite3.connect("keys.db").execute("SELECT value FROM keys"))'
}

stop_jobs() {
  jobs -pr | xargs -r kill
  wait
}

unpack "$release"
add_libraries
add_programs
add_oracle
cargo --quiet build --workspace --manifest-path "$workspace/Cargo.toml" --examples --test oracle
cargo --quiet test --workspace --manifest-path "$workspace/Cargo.toml" --example holders --test oracle

rm -rf "$place/run"
mkdir "$place/run"
cd "$place/run"
trap stop_jobs EXIT
run_with_files
run_with_a_machine
