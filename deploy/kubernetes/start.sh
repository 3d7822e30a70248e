# Generated from deploy/helm/majorityd.
# Starts a Redis server that accepts the password in REDISCLI_AUTH. While that is being changed, the
# server also accepts OTHER_PASSWORD. Redis reads their hashes from standard input, so no password is
# in a file or on a command line.
set -eu

hash_of() { printf '%s' "$1" | sha256sum | cut -d ' ' -f 1; }

hashes=
for password in "${REDISCLI_AUTH:?the password in the Secret is empty}" "${OTHER_PASSWORD-}"; do
  # Daemons ignore a line break at the end of the password. redis-cli, which the probes run, does not.
  line=$(printf '%s' "$password")
  [ -z "$line" ] || hashes="$hashes #$(hash_of "$password") #$(hash_of "$line")"
done

exec redis-server /etc/redis/redis.conf - <<END
user default on $hashes ~* &* +@all
END
