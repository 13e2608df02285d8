#!/bin/bash
# Restores the newest backup that any pod has, once no pod has data.
#
#   restore.sh PLACE OWN PODS...    the metrics address of this pod, and those of all pods in order
#
# A pod cannot mount the volumes of the others, which may be in other zones. So each pod without
# data offers the list of its backups on its metrics port. With all three lists, each makes the same
# choice. That pod restores, and the others join it when it is ready. A pod with data offers nothing,
# so a cluster that has one is never replaced.

if [ -e "$ETCD_DATA_DIR/node.json" ]; then
  echo "not restoring: this machine has data"
  exit 0
fi

set -euo pipefail
export LC_ALL=C
place=${1%/} own=$2
shift 2

# Prints a line for each series: its last command, when it was written, its cluster and its machine.
list_series() {
  [[ $place != /* || -e $place ]] || return 0
  local table
  if ! table=$(etcd backup list "$place" 2>&1); then
    echo "$table" >&2
    [[ $table == *"no backup in"* ]]
    return
  fi
  sed -nE 's/^([^ ]*) +(.*[^ ]) +[0-9]+ to ([0-9]+) .* ([^ ]+Z)$/series \3 \4 \1 \2/p' <<<"$table"
}

# Responds to every connection with the text $1. Debian's smallest image has no other server.
offer() {
  exec perl -MIO::Socket::INET -e '
    $SIG{PIPE} = "IGNORE";
    my $port = IO::Socket::INET->new(LocalAddr => $ARGV[0], Listen => 16, ReuseAddr => 1) or die "$@\n";
    while (1) {
      my $client = $port->accept or next;
      print $client "HTTP/1.0 503 Restoring\r\n\r\n$ARGV[1]\nend of offer\n";
    }' "$own" "$1"
}

# Prints what a pod responds to the readiness probe, if anything.
ask() {
  # shellcheck disable=SC2016 # The inner shell expands it.
  timeout 10 bash -c 'trap "" PIPE; exec 3<>"/dev/tcp/$1" || exit
    printf "GET /readyz?exclude=archive_intact HTTP/1.0\r\n\r\n" >&3; cat <&3' ask "${1/://}" 2>/dev/null || true
}

# Takes the lines of all pods, each with the number of its pod in front. Restores if this pod
# has the backup to take, and otherwise says what it waits for.
choose() {
  local pod last time cluster machine other_last other_time other_cluster other_machine
  read -r pod _ last time cluster machine < <(printf %s "$1" | sort -k3,3nr -k1,1n) || true
  read -r _ _ other_last other_time other_cluster other_machine < <(printf %s "$1" | sort -k4,4r -k3,3nr -k1,1n) || true
  if [ -z "$pod" ]; then
    report "no pod has a backup in $place"
  # A restored cluster continues far above the indexes of the one that it replaces. So a shorter
  # series that went on for longer is of an unrelated cluster, or follows a rollback of the volumes.
  elif [ "$cluster" != "$other_cluster" ] || { [ "$other_last" -lt "$last" ] && is_much_later "$other_time" "$time"; }; then
    report "$cluster/$machine reaches furthest, but $other_cluster/$other_machine was written last; uninstall, and name the cluster or the series at the end of restoreFrom"
  elif [ "$pod" != "${POD_NAME##*-}" ]; then
    report "waiting for pod $pod, which has the newest backup"
  else
    if [ "$(cut -d ' ' -f 4 <<<"$series" | sort -u | wc -l)" -gt 1 ]; then place+=/$cluster; fi
    exec etcd restore "$place" -n "$POD_NAME" -d "$ETCD_DATA_DIR"
  fi
}

is_much_later() { [ "$(date -d "$1" +%s)" -gt "$(date -d "$2 + 10 minutes" +%s)" ]; }

reported=
report() {
  [ "$1" = "$reported" ] || echo "$1"
  reported=$1
}

# Asks the pods at these addresses each second, until this one has restored or can join another.
restore_or_join() {
  while sleep 1; do
    kill -0 "$server"
    all='' missing='' number=0
    for address; do
      response=$(ask "$address")
      case $response in
        HTTP/1.?\ 200*)
          echo "not restoring: joining the cluster of pod $number"
          exit 0
          ;;
        *'end of offer')
          while read -r line; do all+="$number $line"$'\n'; done < <(grep '^series ' <<<"$response")
          ;;
        *) missing+=" $number" ;;
      esac
      number=$((number + 1))
    done
    if [ -n "$missing" ]; then
      report "waiting for pods that are not running, or have data:$missing"
    else
      choose "$all"
    fi
  done
}

series=$(list_series)
offer "$series" &
server=$!
# This shell only waits: bash 5.2 fails to run a trap whose signal arrives while it parses a command substitution.
restore_or_join "$@" &
worker=$!
trap 'kill "$server" "$worker" 2>/dev/null || true; wait' EXIT
trap 'exit 1' INT TERM
wait "$worker"
