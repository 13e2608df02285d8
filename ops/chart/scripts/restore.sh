#!/bin/sh
# Restores the backup $1 as the machine $2, unless an earlier start of the pod has done so.
set -eu

marker="$ETCD_DATA_DIR/restored-from"
if [ ! -e "$marker" ] || [ "$(cat "$marker")" != "$1" ]; then
  etcd restore "$1" -n "$2" -d "$ETCD_DATA_DIR"
  printf '%s\n' "$1" >"$marker"
fi
