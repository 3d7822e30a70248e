# shellcheck shell=bash
# The jobs for which examples/shell has no script. Takes that folder, the job and a name. See ../clients.py.
source "$1/daemons.sh"
case $2 in
  batch)
    "$1/put" "$3" text own ann || exit
    set QueueService/Cancel '{"queue": "'"$3"'", "ids": ["own", "x", "y"]}'
    ;;
  careless) set KvService/Increment '{"key": "'"$3"'"}' ;;
esac
call "$@" 9000 $(($(now) + 60000))
