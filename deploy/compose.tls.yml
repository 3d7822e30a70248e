# Adds TLS, and access rules if you name them, to the daemons of docker-compose.yml:
#
#   docker compose --file docker-compose.yml --file deploy/compose.tls.yml up --detach
#
# MAJORITYD_TLS_DIR is a folder with server.crt, server.key and ca.crt, readable by user 65532. The
# certificate needs the names localhost, majorityd-1 and majorityd-2. docs/guides/security.md shows
# how to create them. The daemons reload changed files without a restart.
#
# For clients on other machines, put access.toml into that folder, and also set these variables:
#
#   MAJORITYD_BIND=0.0.0.0
#   MAJORITYD__ACCESS__FILE=/etc/majorityd-tls/access.toml

x-tls: &tls
  environment:
    MAJORITYD__GRPC__ALLOW_PLAINTEXT: "false"
    MAJORITYD__GRPC__TLS__CERT_FILE: /etc/majorityd-tls/server.crt
    MAJORITYD__GRPC__TLS__KEY_FILE: /etc/majorityd-tls/server.key
    # Without a value, Compose passes on yours.
    MAJORITYD__ACCESS__FILE:
    # For the image's health check, and for commands run inside the container.
    MAJORITYD_ENDPOINT: https://localhost:7480
    MAJORITYD_TLS_CA: /etc/majorityd-tls/ca.crt
  volumes: ["${MAJORITYD_TLS_DIR:-./tls}:/etc/majorityd-tls:ro"]

services:
  majorityd-1:
    <<: *tls
  majorityd-2:
    <<: *tls
