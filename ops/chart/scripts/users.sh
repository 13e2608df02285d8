#!/bin/sh
# Gives the users in the arguments the passwords in $PASSWORDS/USER, and the permissions in
# $GRANTS/USER.grants, which has lines such as "read /app".
#
# Each user gets a role chart.USER.HASH. Other permissions make a new role, which is granted before
# the old one is removed: a permission that stays is never interrupted. Other roles are left alone.
set -eu

# The exit status 6 means that no machine responds yet.
until users=$(etcd user list); do
  [ $? = 6 ] || exit 1
  sleep 2
done
# Only a new volume makes a pod enable it, and it may have been disabled since.
etcd auth enable
roles=$(etcd role list)

names() { printf '%s\n' "$1" | tail -n +2 | cut -d ' ' -f 1 | sort -u; }

# Setting a password ends the user's sessions, so a correct one is not set again. Every user may
# list the machines.
set_password() {
  if ! names "$users" | grep -qxF "$1"; then
    etcd user add "$1" --new-password-file "$PASSWORDS/$1"
  else
    etcd machine list --user "$1" --password-file "$PASSWORDS/$1" >/dev/null 2>&1 || {
      [ $? != 6 ] || { echo "cannot check the password of $1: the cluster is unavailable" >&2; exit 6; }
      etcd user password "$1" --new-password-file "$PASSWORDS/$1"
    }
  fi
}

create_role() {
  names "$roles" | grep -qxF "$1" || etcd role add "$1"
  while IFS= read -r line; do
    key=${line#* }
    case $key in
      /*) etcd role grant "$1" "${line%% *}" "$key" ;;
      ?*) etcd role grant "$1" "${line%% *}" --exact -- "$key" ;;
    esac
  done <"$2"
}

wanted=
for user; do
  role="chart.$user.$(sha256sum <"$GRANTS/$user.grants" | cut -c 1-12)"
  wanted="$wanted $role "
  set_password "$user"
  create_role "$role" "$GRANTS/$user.grants"
  etcd user grant "$user" "$role"
done

for role in $(names "$roles" | grep -xE 'chart\.[-a-z0-9]+\.[0-9a-f]{12}'); do
  case $wanted in
    *" $role "*) ;;
    *) etcd role remove "$role" ;;
  esac
done
