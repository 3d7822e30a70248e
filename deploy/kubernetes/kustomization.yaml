# Three Redis servers, two daemons behind a Service, and an example application.
#
#   kubectl kustomize deploy/kubernetes           show the manifests
#   kubectl apply --kustomize deploy/kubernetes   install them
#
# Needs Kubernetes 1.33 or later and a network plugin that enforces NetworkPolicies. These are the
# only protection here: neither the servers nor the daemons authenticate clients.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: majorityd
labels:
  - pairs:
      app.kubernetes.io/part-of: majorityd
resources:
  - namespace.yaml
  - redis.yaml
  - majorityd.yaml
  - example.yaml
  - network.yaml
configMapGenerator:
  - name: redis
    files: [redis.conf, is-member.lua]
  - name: majorityd
    files: [majorityd.toml]
# Images and versions. Put your registry here.
images:
  - name: majorityd
    newName: majorityd
    newTag: 0.5.0
  - name: redis
    newName: redis
    newTag: 7-bookworm
