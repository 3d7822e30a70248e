# shellcheck shell=bash
# Calls one daemon, and moves on to the next when it fails. Needs curl 7.84 or later, and jq.
# MAJORITYD_ADDRESS lists the daemons, separated by commas. All times are in milliseconds.

IFS=, read -ra daemons <<<"${MAJORITYD_ADDRESS:-127.0.0.1:7480}"

# Only Linux shows a shell a clock that is never set back.
now() {
  local seconds
  if read -r seconds _ 2>/dev/null </proc/uptime; then echo $((10#${seconds/./}0)); else jq -n 'now * 1000 | floor'; fi
}

seconds() { printf '%d.%03d' $(($1 / 1000)) $(($1 % 1000)); }

# call METHOD REQUEST TIMEOUT DEADLINE
# Repeats a request until a daemon answers, refuses it (64), or until the deadline on the clock of `now` (69). The
# timeout is for each try. Sets `answer`, and `sent`: when the last try was sent.
call() {
  local timeout output status problem id recovery=''
  while sent=$(now) && ((sent < $4)); do
    timeout=$(($3 < $4 - sent ? $3 : $4 - sent))
    output=$(curl --silent --show-error --max-time "$(seconds $timeout)" --header "connect-timeout-ms: $timeout" \
      --header "majorityd-recovery: $recovery" --write-out '\n%{http_code} %header{majorityd-recovery}' \
      --json @- "http://${daemons[0]}/majority.v1.$1" <<<"$2") || output=$'\n000'
    answer=${output%$'\n'*}
    read -r status id <<<"${output##*$'\n'}"
    # Reclaims a lease after a restart of all servers. That is safe because an extension's deadline is in its lease.
    recovery=${id:-$recovery}
    # A call for one item can have its error inside the answer.
    [[ $status == 200 ]] && jq -e '.results[0].error == null' <<<"$answer" >/dev/null && return 0
    # An error from a proxy need not be JSON.
    problem=$(jq -r '.results[0].error // . | "\(.reason // .code): \(.message)"' <<<"$answer" 2>/dev/null)
    [[ $status == 000 ]] || echo "$1: ${problem:-HTTP status $status}" >&2
    [[ $status != 40[0134] ]] || return 64
    daemons=("${daemons[@]:1}" "${daemons[0]}")
    (($(now) + 200 < $4)) || break
    sleep 0.2
  done
  return 69
}
