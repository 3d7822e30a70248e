# The password of the Redis servers. Kustomize can't generate a random value, but Kubernetes can: it
# fills the key `token` of this Secret once, and `kubectl apply` never changes it. The account has no
# roles, and no pod runs under it. Do not give it any, and do not delete it: the Secret would go too.
# docs/reference/kubernetes.md shows how to replace the token with a password of your own.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: majorityd-password
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata:
  name: majorityd-password
  annotations:
    kubernetes.io/service-account.name: majorityd-password
type: kubernetes.io/service-account-token
