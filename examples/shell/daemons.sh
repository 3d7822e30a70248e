# shellcheck shell=bash
# Calls one daemon, and moves on to the next when it fails. Needs curl 7.84 or later, and jq.
# MAJORITYD_ADDRESS or MAJORITYD_ENDPOINT lists the daemons, separated by commas: HOST:PORT, http://… or unix://….
# All times are in milliseconds.

IFS=, read -ra daemons <<<"${MAJORITYD_ADDRESS:-${MAJORITYD_ENDPOINT:-127.0.0.1:7480}}"
# These reasons hold for all tries of a call.
DECIDED='^(LEASE_LOST|PRECONDITION_FAILED|FENCED|NOT_AN_INTEGER|INTEGER_OVERFLOW|REQUEST_ID_REUSED):'
# Filters for jq: the errors in a batch, and whether a repeat could put an item twice, or write a key twice.
ERRORS='[.results // .entries // [] | to_entries[] | select(.value.error) | "entry \(.key): \(.value.error.message)"]'
LACKS_ID='.items // [.] | any(.id == null and .requestId == null)'

# Only Linux shows a shell a clock that is never set back.
now() {
  local seconds
  if read -r seconds _ 2>/dev/null </proc/uptime; then echo $((10#${seconds/./}0)); else jq -n 'now * 1000 | floor'; fi
}

seconds() { printf '%d.%03d' $(($1 / 1000)) $(($1 % 1000)); }

# call METHOD REQUEST TIMEOUT DEADLINE
# Repeats a request until a daemon answers, refuses it (64), or until the deadline on the clock of `now` (69). The
# timeout is for each try. Sets `answer`, `sent`: when the last try was sent, and `repeat` if a failed try may have been
# applied. Such a call never returns 64.
call() {
  local timeout output status problem outcome final id to recovery=''
  repeat=''
  while sent=$(now) && ((sent < $4)); do
    [[ $1 == */Reserve && ${signalled-} ]] && return 143 # a worker that stops asks for no more items
    timeout=$(($3 < $4 - sent ? $3 : $4 - sent))
    [[ ${daemons[0]} == *://* ]] && to=("${daemons[0]}/majority.v1.$1") || to=("http://${daemons[0]}/majority.v1.$1")
    [[ ${daemons[0]} != unix://* ]] || to=(--unix-socket "${daemons[0]#unix://}" "http://localhost/majority.v1.$1")
    output=$(exec curl --silent --show-error --max-time "$(seconds $timeout)" --header "connect-timeout-ms: $timeout" \
      --header "majorityd-recovery: $recovery" --header "majorityd-repeat: $repeat" \
      --write-out '\n%{http_code},%header{majorityd-outcome},%header{majorityd-final},%header{majorityd-recovery}' \
      --json @- "${to[@]}" <<<"$2") || output=$'\n000,'$?
    answer=${output%$'\n'*}
    IFS=, read -r status outcome final id <<<"${output##*$'\n'}"
    # Reclaims a lease after a restart of all servers. That is safe because an extension's deadline is in its lease.
    recovery=${id:-$recovery}
    [[ $status == 200 ]] && jq -e "$ERRORS == []" <<<"$answer" >/dev/null && return 0
    # An error from a proxy need not be JSON.
    problem=$(jq -r "[.reason // empty, ${ERRORS}[] // .message] | join(\": \")" <<<"$answer" 2>/dev/null)
    [[ $status == 000 ]] || echo "$1: ${problem:-HTTP status $status}" >&2
    # After a try that may have been applied, all others must say that they are repeats. With its exit codes 6 and 7,
    # curl has sent nothing.
    [[ $outcome == not-applied || $outcome == [67] ]] || repeat=true
    [[ $status =~ 40[0134]|501 && (-z $repeat || $problem =~ $DECIDED) ]] && return 64
    # A batch that has partly succeeded is not repeated. It has the status 422, or 200 from a daemon of 1.2.
    [[ $status =~ 40[0134]|422|501 || $final || ($status == 200 && $problem) ]] && break
    [[ $repeat && $1 =~ /(Put|Set|BatchSet|Delete|Increment|Touch)$ ]] && jq -e "$LACKS_ID" <<<"$2" >/dev/null && break
    daemons=("${daemons[@]:1}" "${daemons[0]}")
    (($(now) + 200 < $4)) || break
    sleep 0.2
  done
  [[ -z $repeat ]] || echo "$1: the call may have been applied" >&2
  return 69
}
