#!/bin/sh
# Enables authentication before a new machine serves its first client. The arguments are its flags.
#
# Users are data of the cluster, so the machine must run for this. Meanwhile its client ports demand
# a certificate of a temporary CA, which no client has.
set -eu

marker="$ETCD_DATA_DIR/authentication-enabled"
[ ! -e "$marker" ] || exit 0

certs=$(mktemp -d)
etcd cert init -d "$certs" >/dev/null
etcd cert machine closed --host localhost -d "$certs" >/dev/null
etcd "$@" --client-cert="$certs/closed.crt" --client-key="$certs/closed.key" --client-ca-file="$certs/ca.crt" &
machine=$!
trap 'kill "$machine" && wait "$machine"; rm -r "$certs"' EXIT
trap 'exit 1' INT TERM

admin() { etcd "$@" -d "$ETCD_DATA_DIR"; }

# The final read waits until this machine has applied the change.
enable_authentication() {
  { admin user add root --new-password-file "$ROOT_PASSWORD_FILE" 2>/dev/null ||
    admin user password root --new-password-file "$ROOT_PASSWORD_FILE"; } &&
    admin auth enable && admin get /_etcd/auth/enabled >/dev/null
}

until [ -S "$ETCD_DATA_DIR/admin.sock" ] && enable_authentication; do
  # Fails if the machine has stopped.
  kill -0 "$machine"
  sleep 1
done
touch "$marker"
