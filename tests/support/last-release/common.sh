# shellcheck shell=bash
# What the scripts of this folder share. They run in the root of the repository.

# The last release. The argument of a script can name an earlier one.
last=40adec48
commit=${1:-$last}

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"

# Unpacks the release into an empty folder. Exits with status 3 if the repository has no history.
unpack() {
  git cat-file -e "$commit^{commit}" 2>/dev/null || exit 3
  rm -rf "$1"
  mkdir -p "$1"
  git archive "$commit" | tar -x --touch -C "$1"
}

# Lets the workspace of a manifest share the compiled dependencies of this one, and compile its own
# packages as fast as possible. They have the same names as ours, so their version gets a suffix.
share_dependencies() {
  sed -i -e "0,/^version = \"\(.*\)\"/s//version = \"\1+$2\"/" -e '/^\[profile/,$d' "$1"
  # Only its simulation needs turmoil, which would enable other features of tokio.
  sed -i "s/^turmoil.workspace.*/$(grep '^tokio.*test-util' Cargo.toml)/" "$1"
  # Its program accepts the flags of the tests only with debug assertions.
  sed -n -e '/^etcd = /d' -e '/^etcd-/s/, opt-level.*/ }/' -e '/^\[profile/,$p' Cargo.toml >>"$1"
  export CARGO_BUILD_BUILD_DIR="$target" CARGO_INCREMENTAL=0
}
