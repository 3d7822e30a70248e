apiVersion: v2
name: majorityd
description: Locks, queues and keys over gRPC, on a majority of independent Redis servers
version: 2.0.0-dev
appVersion: 2.0.0-dev
# Native sidecars are stable from this version on.
kubeVersion: ">=1.33.0-0"
dependencies:
  - name: majorityd-sidecar
    version: ">=0.0.0-0"
