# Generated from deploy/helm/majorityd.
# Daemons accept clients and Prometheus. Probes come from the host, to which policies do not apply.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: majorityd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: majorityd
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              majorityd-client: "true"
      ports:
        - port: 7480
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      ports:
        - port: 7481
---
# Servers accept daemons and pods with a sidecar, and may connect to nothing. A policy can't
# distinguish the containers of a pod, so only the password keeps the application out.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: redis
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: redis
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: majorityd
        - podSelector:
            matchLabels:
              majorityd-sidecar: "true"
      ports:
        - port: 6379
