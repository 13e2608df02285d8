# shellcheck shell=bash
# What the scripts of this folder share. They run in the root of the repository.

# The last release. The argument of a script can name an earlier one.
last=fbb0e959
commit=${1:-$last}

source tests/support/cache.sh

# Unpacks the release into an empty folder. Exits with status 3 if the repository has no history.
unpack() {
  git cat-file -e "$commit^{commit}" 2>/dev/null || exit 3
  rm -rf "$1"
  mkdir -p "$1"
  git archive "$commit" | tar -x --touch -C "$1"
}

# share_dependencies MANIFEST TARGET
# Lets a workspace use the dependencies that were compiled for this one, and compile its own packages as fast as possible.
share_dependencies() {
  sed -i '/^\[profile/,$d' "$1"
  # Only its simulation needs turmoil, which would enable other features of tokio.
  sed -i 's/^turmoil.workspace.*/tokio = { workspace = true, features = ["io-util", "test-util"] }/' "$1"
  # Its own packages are not optimised. Its program accepts the flags of the tests only with debug assertions.
  sed -n -e '/^etcd.*incremental = true/d' -e '/^etcd-/s/, opt-level.*/ }/' -e '/^\[profile/,$p' Cargo.toml >>"$1"
  restore_dependencies build "$2"
  export CARGO_TARGET_DIR="$2" CARGO_INCREMENTAL=0
}
