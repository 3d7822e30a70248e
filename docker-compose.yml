# A majorityd cluster on one machine: three Redis servers and two daemons.
#
#   docker compose up --detach        # or docker-compose
#   grpcurl -plaintext -d '{"name": "demo"}' 127.0.0.1:7480 majority.v1.LockService/Hold
#
# It survives the failure of any one server and any one daemon, but not of the machine. For
# production, run each server on a separate machine (docs/guides/deploying.md).
#
# Variables:
#   MAJORITYD_IMAGE              image of majorityd (default: built from this source)
#   RUST_IMAGE, RUNTIME_IMAGE    base images for the build (deploy/Dockerfile)
#   MAJORITYD_COMMIT             commit in `majorityd --version` (git log -1 --format='%h %cs')
#   REDIS_IMAGE                  Redis or Valkey, version 7 or later
#   MAJORITYD_BIND               address for the daemons' ports (default: 127.0.0.1). If you set it,
#                                the daemons need access rules (deploy/compose.tls.yml), or
#                                MAJORITYD__ACCESS__ALLOW_ANYONE=true to serve every caller.
#   MAJORITYD_PORT_1, _PORT_2    ports of the daemons (default: 7480 and 7481)
#   MAJORITYD_BOOTSTRAP          see below

x-is-member: &is-member ./deploy/kubernetes/is-member.lua:/etc/redis/is-member.lua:ro

x-redis: &redis
  image: ${REDIS_IMAGE:-redis:7-bookworm}
  # The image's own user, because nothing here needs root.
  user: "999"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  networks: [servers]
  # A server is healthy when it is a member of the cluster. After a restart, the daemons first copy
  # the data back to it. Do not restart another server before that.
  healthcheck:
    test: [CMD, redis-cli, -e, --eval, /etc/redis/is-member.lua]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 30s
  command:
    - redis-server
    # Save every write to disk before answering: all servers share a machine and would lose power at
    # the same time. They also share its disk. If that is full, all servers stop until there is room
    # again; nothing acknowledged is lost.
    - --appendonly
    - "yes"
    - --appendfsync
    - always
    - --save
    - ""
    # A server that evicts keys would lose locks that clients hold. The daemons refuse such servers.
    - --maxmemory
    - 512mb
    - --maxmemory-policy
    - noeviction
    # No password is needed, because only the daemons are on this network.
    - --protected-mode
    - "no"

x-majorityd: &majorityd
  image: ${MAJORITYD_IMAGE:-majorityd}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # Longer than grpc.shutdown_grace and healing.linger_max together.
  stop_grace_period: 15s
  networks: [servers, clients]
  # The daemons need not wait until the servers are healthy: they work with two of three, and log
  # what is missing.
  depends_on: [redis-1, redis-2, redis-3]
  environment:
    - MAJORITYD__NODES__ADDRESSES=redis://redis-1:6379,redis://redis-2:6379,redis://redis-3:6379
    - MAJORITYD__GRPC__LISTEN=0.0.0.0:7480
    # By default Docker publishes the port only on 127.0.0.1, and the network `clients` belongs to
    # this project. So callers need neither TLS nor a credential.
    - MAJORITYD__GRPC__ALLOW_PLAINTEXT=true
    # Compose has no conditions. With MAJORITYD_BIND, the second line sets a variable that the daemon
    # does not read. Then only your own value counts, which the first line passes on.
    - MAJORITYD__ACCESS__ALLOW_ANYONE
    - ${MAJORITYD_BIND:-}MAJORITYD__ACCESS__ALLOW_ANYONE=true
    # The other daemon, or the next start, measures the rest of an overdue lease.
    - MAJORITYD_DEFAULT_LINGER_MAX=0s
    # The first start founds the cluster, which grants locks at once. Each daemon then keeps a note
    # in its volume, and founds no other cluster until you run `majorityd cluster bootstrap`.
    # `docker compose down --volumes` deletes the notes, too. If clients still hold locks then, set
    # MAJORITYD_BOOTSTRAP=false for the next start.
    - MAJORITYD__CLUSTER__BOOTSTRAP=${MAJORITYD_BOOTSTRAP:-true}
    # A new volume gets the owner of this folder in the image, so the daemon may write to it.
    - STATE_DIRECTORY=/home/nonroot

services:
  redis-1:
    <<: *redis
    volumes: ["redis-1:/data", *is-member]
  redis-2:
    <<: *redis
    volumes: ["redis-2:/data", *is-member]
  redis-3:
    <<: *redis
    volumes: ["redis-3:/data", *is-member]

  majorityd-1:
    <<: *majorityd
    # Only this service builds the image: two builds of one tag at the same time can fail. It must
    # come first, because docker-compose 1 looks for the images in this order.
    build:
      context: .
      dockerfile: deploy/Dockerfile
      args:
        RUST_IMAGE: ${RUST_IMAGE:-rust:1-slim-trixie}
        RUNTIME_IMAGE: ${RUNTIME_IMAGE:-gcr.io/distroless/cc-debian13:nonroot}
        MAJORITYD_COMMIT: ${MAJORITYD_COMMIT:-}
    ports: ["${MAJORITYD_BIND:-127.0.0.1}:${MAJORITYD_PORT_1:-7480}:7480"]
    volumes: ["majorityd-1:/home/nonroot"]
  majorityd-2:
    <<: *majorityd
    ports: ["${MAJORITYD_BIND:-127.0.0.1}:${MAJORITYD_PORT_2:-7481}:7480"]
    volumes: ["majorityd-2:/home/nonroot"]

networks:
  # Redis has no authentication here, so only the daemons share this network, and it has no access
  # to the outside.
  servers:
    internal: true
  clients: {}

volumes:
  redis-1:
  redis-2:
  redis-3:
  majorityd-1:
  majorityd-2:
