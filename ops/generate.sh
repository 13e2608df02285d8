#!/usr/bin/env bash
# Writes the generated files of an archive or a package into an empty directory: man pages, shell completions,
# and the licences of the crates in the program.
#
#   ops/generate.sh PROGRAM DIR
set -euo pipefail
program=$(realpath -e "$1")
mkdir -p "$2"
out=$(realpath "$2")
cd "$(dirname "$0")/.."

"$program" pages man "$out/man"
gzip -9n "$out"/man/*.1
"$program" pages complete bash >"$out/etcd.bash"
"$program" pages complete zsh >"$out/_etcd"

# A line for each crate: its name, its version and its licence. Those of this project have a path in parentheses.
cargo tree --locked --quiet --no-default-features --features s3,aws-lc-rs --edges normal,no-proc-macro \
  --prefix none --format '{p} {l}' --target x86_64-unknown-linux-gnu --target aarch64-unknown-linux-gnu |
  sed -e 's/ (\*)$//' -e '/^$/d' -e '/^[^ ]* [^ ]* (\//d' | LC_ALL=C sort -u >"$out/DEPENDENCIES.txt"

# Most licences demand their text beside the program. Crates with C sources have further ones in a folder.
manifests=$(cargo metadata --locked --quiet --all-features --format-version 1 | grep -o '"manifest_path":"[^"]*' | cut -d '"' -f 4)
while read -r name version licence; do
  crate=$(dirname "$(grep -F "/$name-${version#v}/Cargo.toml" <<<"$manifests")")
  printf '\n==== %s %s: %s\n' "$name" "$version" "$licence"
  find "$crate" -maxdepth 2 -type f -regextype egrep -iregex '.*/(licen[cs]e|copying|copyright|notice)[^/]*' ! -name '*.rs' |
    LC_ALL=C sort | while read -r file; do
    printf '\n---- %s\n\n' "${file#"$crate"/}"
    cat "$file"
  done
done <"$out/DEPENDENCIES.txt" | gzip -9n >"$out/DEPENDENCY-LICENSES.txt.gz"
