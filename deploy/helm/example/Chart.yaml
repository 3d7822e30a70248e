apiVersion: v2
name: example
description: A Deployment and a Job, each with majorityd as a sidecar
version: 0.1.0
dependencies:
  - name: majorityd-sidecar
    version: ">=0.0.0-0"
    repository: file://../majorityd/charts/majorityd-sidecar
