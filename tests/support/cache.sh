# shellcheck shell=bash
# The user's cache, in which tools, releases and compiled dependencies outlast a checkout.
# Scripts source this file in the root of the repository.
#
# Each entry is a folder, whose name changes with its contents. Any of them may be deleted between two runs.

# A command that fails inside $(…) must end the script, too.
shopt -s inherit_errexit

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"

cache="${XDG_CACHE_HOME:-${HOME:-}/.cache}/etcd-first"
if ! mkdir -p "$cache" 2>/dev/null || [ ! -w "$cache" ]; then
  cache="$target/cache"
  mkdir -p "$cache"
fi

# Both tiers use about 2 GiB. The rest is for the outside suites, and for other versions of the dependencies.
max_cache_mib=${MAX_CACHE_MIB:-10240}

# Prints a short checksum of its input, for the name of an entry.
checksum() { sha256sum | cut -c 1-12; }

# cached NAME COMMAND...
# Prints the folder of an entry. If the entry is missing, the command first runs in that folder, and fills it.
cached() {
  local entry="$cache/$1"
  (
    flock 9
    if [ ! -e "$entry/installed" ]; then
      rm -rf "$entry"
      mkdir "$entry"
      (
        cd "$entry" || exit
        "${@:2}"
      ) >&2 9>&-
      touch "$entry/installed"
      trim_cache
    fi
    touch "$entry"
  ) 9>"$entry.lock"
  echo "$entry"
}

# Deletes the entries that were not used for the longest time, until the others fit. Those of the last three hours
# stay, since a run may still use them.
trim_cache() {
  local entry mib total=0
  while read -r entry; do
    mib=$(du -sm "$entry" 2>/dev/null | cut -f 1) || continue
    total=$((total + mib))
    if ((total > max_cache_mib)) && [ -n "$(find "$entry" -maxdepth 0 -mmin +180)" ]; then
      flock --nonblock "$entry.lock" rm -rf "$entry/installed" "$entry" || true
    fi
  done < <(entries_by_last_use '*')
}

# Prints the folders of the entries that match a pattern, beginning with the one that was used last.
entries_by_last_use() {
  find "$cache" -mindepth 1 -maxdepth 1 -type d -name "$1" -printf '%T@ %p\n' | sort -rn | cut -d ' ' -f 2-
}

# save_dependencies KIND TARGET
# Keeps the compiled crates of the registry that a build has used. Its input is that build's messages in JSON.
#
# The crates of this project are never kept: cargo would take them for those of any other checkout.
save_dependencies() {
  local hashes
  hashes=$(grep -F '"package_id":"registry+' | grep -oE '[-/][0-9a-f]{16}[./"]' | cut -c 2-17 | sort -u)
  cached "$1-dependencies-$(checksum <<<"$hashes")" copy_files_with "$hashes" "$2" >/dev/null
}

# Copies the files of a target directory that have one of these hashes in their path. Cargo needs their times.
copy_files_with() {
  local entry=$PWD
  cd "$2" || return
  find debug ! -type d | grep -F "$1" | xargs -d '\n' cp -a --parents -t "$entry"
}

# restore_dependencies KIND TARGET
# Gives a new target directory the dependencies that were saved last. Cargo compiles those again that do not fit.
restore_dependencies() {
  local entry
  while read -r entry; do
    if [ -e "$entry/installed" ] && [ ! -e "$2/debug" ]; then
      touch "$entry"
      mkdir -p "$2"
      rm -rf "$2/restoring"
      cp -a "$entry/debug" "$2/restoring"
      mv -T "$2/restoring" "$2/debug"
    fi
  done < <(entries_by_last_use "$1-dependencies-*")
}
