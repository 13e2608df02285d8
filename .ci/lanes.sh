# shellcheck shell=bash
# Runs steps, and prints their durations. A lane is a list of steps that run one after the other.
# Several lanes run side by side, so that one computes while another waits.

logs="${target:?}/logs"

# The log of each lane in the background, by the id of its process.
declare -A lanes=()

# Runs steps in the foreground. A failure, also of a lane in the background, ends the run.
run() {
  local step
  for step in "$@"; do
    echo "== $step"
    run_step "$step"
    collect_ended_lanes
  done
}

# The subshell keeps the PATH and the processor time of a step apart from those of the others.
run_step() (
  trap '[ $? = 0 ] || echo "$0: failed; to repeat this step: $0 $step" >&2' EXIT
  TIMEFORMAT="== $1 took %0lR, with %P %% of a core"
  time "step_$1"
)

# Runs steps that mostly wait in the background.
waiting() { start_lane 0 "$@"; }

# Runs tests that compute in the background. They yield to those that wait for processes, but never starve.
computing() { start_lane 5 "$@"; }

# Runs steps that have no timeouts in the background, on the cores that all others leave idle.
idle() { start_lane 19 "$@"; }

# start_lane NICENESS STEP...
start_lane() {
  local log="$logs/lane-of-$2.log"
  echo "== in the background: ${*:2}"
  # Without job control, the lane and its tests would ignore SIGINT.
  set -m
  nice -n "$1" bash .ci/run "${@:2}" </dev/null >"$log" 2>&1 &
  lanes[$!]=$log
  set +m
}

collect_ended_lanes() {
  local lane
  for lane in "${!lanes[@]}"; do
    kill -0 "$lane" 2>/dev/null || collect_lane "$lane"
  done
}

wait_for_lanes() {
  while ((${#lanes[@]} > 0)); do
    sleep 1
    collect_ended_lanes
  done
}

# Waits for a lane, and prints its output. Fails if the lane has failed.
collect_lane() {
  local status=0
  wait "$1" || status=$?
  cat "${lanes[$1]}"
  unset "lanes[$1]"
  return "$status"
}

# Ends the lanes with all that they have started. Machines and installers are in process groups of their own.
stop_lanes() {
  local lane processes
  for lane in "${!lanes[@]}"; do
    echo "$0: stopping a lane; its output is in ${lanes[$lane]}" >&2
    mapfile -t processes < <(process_tree "$lane")
    kill -- "-$lane" "${processes[@]}" 2>/dev/null || true
    # A test may have paused a machine.
    kill -CONT "${processes[@]}" 2>/dev/null || true
  done
}

# Prints the id of a process, and those of its descendants.
process_tree() {
  local child
  echo "$1"
  for child in $(pgrep -P "$1"); do
    process_tree "$child"
  done
}
