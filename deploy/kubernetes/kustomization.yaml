# Three Redis servers, two daemons behind a Service, and an example application.
#
#   kubectl kustomize deploy/kubernetes           show the manifests
#   kubectl apply --kustomize deploy/kubernetes   install them
#
# Needs Kubernetes 1.33 or later, and the Secrets majorityd-tls, majorityd-access and example-token.
# docs/reference/kubernetes.md shows how to create them.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: majorityd
labels:
  - pairs:
      app.kubernetes.io/part-of: majorityd
resources:
  - namespace.yaml
  - password.yaml
  - redis.yaml
  - majorityd.yaml
  - example.yaml
  - network.yaml
  - isolation.yaml
# To serve every caller without TLS and without a credential (access.allow_anyone):
# components: [allow-anyone]
configMapGenerator:
  - name: redis
    files: [redis.conf, start.sh, is-member.lua]
  - name: majorityd
    files: [majorityd.toml]
  # Pods of other kustomizations mount it, so its name must not change.
  - name: majorityd-sidecar
    files: [sidecar/majorityd.toml]
    options:
      disableNameSuffixHash: true
# Images and versions. Put your registry here.
images:
  - name: majorityd
    newName: majorityd
    newTag: 2.0.0-dev
  - name: redis
    newName: redis
    newTag: 7-bookworm
