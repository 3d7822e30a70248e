# shellcheck shell=bash
# Keeps the lease of a lock or an item while a command runs. Needs pgrep and ps.

# stop_time FILTER
# Prints when the work has to stop, given the place of `remaining` in the latest answer. That leaves a fifth of the
# lease: a tenth for the work to stop, and a tenth for a clock that NTP slows down. It counts from when the request
# was sent, not from when it was answered.
# shellcheck disable=SC2154 # `call` sets them
stop_time() { jq -e "$1 // empty | $sent + (rtrimstr(\"s\") | tonumber * 800 | floor)" <<<"$answer"; }

# keep COMMAND…
# Runs the command, and returns its exit code. Meanwhile calls `extend`, which has to move `stop` on. If that fails,
# kills the command and returns 76. After a signal, it also waits for the descendants of the command.
keep() {
  exec 47> >(kill_orphans)
  run_and_extend "$@"
  local code=$?
  echo >&47
  exec 47>&-
  return $code
}

# Reads lines of process ids until the pipe is closed, which also happens if the script is killed. Then kills those of
# the last line.
# shellcheck disable=SC2046
kill_orphans() {
  local line last='' process
  trap '' INT TERM HUP
  while read -r line; do last=$line; done
  for process in $last; do kill -KILL $(freeze_tree "$process") 2>/dev/null; done
}

# shellcheck disable=SC2154,SC2046
run_and_extend() {
  local command='' family='' due process
  trap pass_on INT TERM HUP
  [[ -z ${signalled-} ]] || return 143
  (($(now) < stop)) || return 76
  (sh -c 'echo $PPID' >&47 && exec "$@" 47>&-) <&0 &
  command=$!
  [[ -z ${signalled-} || $family ]] || pass_on
  while runs; do
    due=$(((2 * $(now) + stop) / 3))
    while runs && (($(now) < due)); do sleep 0.1; done
    if runs && ! extend && runs; then
      for process in ${family:-$command}; do kill -KILL $(freeze_tree "$process") 2>/dev/null; done
      echo "${0##*/}: the lease is lost; ending the command" >&2
      wait "$command" 2>/dev/null
      return 76
    fi
  done
  wait "$command"
}

# The trap for signals. Sets `signalled`, and sends SIGTERM to the command of `keep` and its descendants: a start script
# may end at once, and leave its service running.
# shellcheck disable=SC2086
pass_on() {
  signalled=1
  [[ ${command-} ]] || return 0
  family=${family:-$(freeze_tree "$command")}
  echo $family >&47
  kill -TERM $family 2>/dev/null
  kill -CONT $family 2>/dev/null
}

runs() { kill -0 "$command" 2>/dev/null || [[ $family && $(ps -o state= -p "${family//$'\n'/,}") == *[RSDT]* ]]; }

# Prints a process and its descendants. Each is stopped first, so that it starts no others.
freeze_tree() {
  local child
  kill -STOP "$1" 2>/dev/null && echo "$1" && for child in $(pgrep -P "$1"); do freeze_tree "$child"; done
}

# end_lease METHOD REQUEST TTL
# Sends a release, an ack or a nack. If that fails, the lease expires.
end_lease() { call "$1" "$2" $(($3 / 6)) $(($(now) + $3)) || echo "$1: the lease is left to expire" >&2; }
