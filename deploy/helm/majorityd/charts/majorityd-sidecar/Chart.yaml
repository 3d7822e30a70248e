apiVersion: v2
name: majorityd-sidecar
description: Templates that give a pod its own majorityd daemon
type: library
version: 2.0.0-dev
