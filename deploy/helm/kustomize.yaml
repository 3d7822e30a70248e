# The values from which `tests/deploy/check-manifests --write` generates files in deploy/kubernetes.
# Their kustomization.yaml completes the names of the images.
image: majorityd
servers:
  name: redis
  image: redis
  shortAddresses: true
password:
  secret: majorityd-password
  key: token
tls:
  secret: majorityd-tls
access:
  secret: majorityd-access
clientNamespaces: ["*"]
