# Turns off TLS and the access rules, so the manifests need no Secret of yours. Every pod that the
# network policies admit may then read, change and delete all data. To accept that, list this folder
# under `components` in deploy/kubernetes/kustomization.yaml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: patch.yaml
