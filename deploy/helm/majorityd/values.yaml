# docs/guides/kubernetes.md explains these values. None of them takes a password or a key: they name
# Secrets in the namespace of the release.

# The image of majorityd. None is published, so build your own. `image` may also be one string,
# REPOSITORY:TAG. If a release has that form, setting only `image.tag` loses the repository.
image:
  repository: majorityd
  # Default: the version of the chart.
  tag: ""
imagePullPolicy: IfNotPresent
# Names of Secrets.
imagePullSecrets: []

# The name of the daemons' Service, and the start of all other names. Default: the name of the
# release, with "-majorityd" unless it contains that word.
fullnameOverride: ""
# Replaces "majorityd" in that default.
nameOverride: ""

# For the chart's pods. They get no token, and need no roles.
serviceAccount:
  create: false
  # Default: NAME with `create`, otherwise the default account of the namespace.
  name: ""
  annotations: {}

# Whether a first `helm install` runs `majorityd cluster bootstrap`. Nothing else ever does.
bootstrap: true
bootstrapJob:
  # For its commands; its daemon has `sidecar.resources`. By default they request 10m of CPU and
  # 32Mi, and have the limits 256Mi and daemons.resources.limits.cpu.
  resources: {}

# Settings of all daemons and sidecars, by section, such as {locks: {ttl_max: 1m}}. See
# docs/reference/configuration.md. Helm refuses unknown names and wrong types. These accept a risk:
#   access.allow_anyone     the daemons serve every caller, and without TLS unless you set tls.secret
#   grpc.allow_plaintext    no TLS unless you set tls.secret, so tokens travel unencrypted
#   nodes.allow_data_loss   the servers need not sync each write
settings:
  log:
    format: json

# Leaves out all ids of users and groups, because OpenShift assigns its own.
openshift: false

# The bootstrap Job and the pod of `helm test` also get the daemons' labels, hosts and security.
daemons:
  # Run as many as the load needs, but at least two, so that one may fail.
  replicas: 2
  resources:
    requests:
      cpu: 250m
      memory: 128Mi
    limits:
      memory: 512Mi
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # Daemons prefer different hosts, unless you set podAntiAffinity.
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  # These fields replace the chart's, which comply with the policy `restricted`. The user is 65532,
  # and runAsGroup and fsGroup default to runAsUser.
  podSecurityContext: {}
  securityContext: {}
  # As `env` of a container. Prefer `settings`, which Helm checks, to MAJORITYD__ variables.
  extraEnv: []

# The sidecar in the patches for plain YAML. Your own charts pass these to the templates instead.
sidecar:
  # By default it requests 50m of CPU and 32Mi, and has the limits 256Mi and
  # daemons.resources.limits.cpu.
  resources: {}
  securityContext: {}
  extraEnv: []

# The chart's own Redis servers. After a change here, run deploy/roll-servers.
servers:
  # 3 or 5. It can't be changed later, and neither can `name` and `storage`.
  count: 3
  # Default: NAME-redis.
  name: ""
  storage:
    size: 4Gi
    # Default: the cluster's default class.
    className: ""
  image: redis:7-bookworm
  # Turn this off only for a trial: one failed host could then stop the cluster.
  onePerHost: true
  # Half of the memory limit, because a backlog can take a server above it, and rewriting the
  # append-only file copies data. Take a third for items below 500 bytes
  # (docs/guides/sizing.md#memory). The chart refuses more than the limit.
  maxmemory: 512mb
  # With `always`, every write waits for the disk. `everysec` needs settings.nodes.allow_data_loss,
  # because it may lose a second of changes if all servers stop at once.
  appendfsync: always
  # More lines for redis.conf.
  extraConfig: ""
  # Leaves the namespace out of the servers' addresses. Sidecars then work only in this namespace.
  shortAddresses: false
  resources:
    requests:
      cpu: 250m
      memory: 1Gi
    limits:
      memory: 1Gi
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # In addition to onePerHost.
  affinity: {}
  # Default: servers prefer different zones.
  topologySpreadConstraints: []
  priorityClassName: ""
  # As for the daemons. The user is 999.
  podSecurityContext: {}
  securityContext: {}
  extraEnv: []

# Your own servers, instead of the chart's.
existingServers:
  # Such as redis://redis-1.example.org:6379, or rediss:// for TLS. Without passwords.
  addresses: []
  # Whether no cluster has ever used them. Only then does a first install bootstrap.
  areNew: false
  # False if they have no password. Otherwise set password.secret.
  havePassword: true
  # A Secret with ca.crt, if the system's CAs did not sign their certificates.
  tlsSecret: ""
  # Whether that Secret also has tls.crt and tls.key, for servers that ask for a certificate.
  clientCertificate: false

# The password of the servers.
password:
  # Default: `helm install` creates NAME-password. Helm never changes or deletes it.
  secret: ""
  key: password

# TLS between clients and the shared daemons.
tls:
  # A Secret with tls.crt, tls.key and ca.crt. Default: a generated certificate.
  secret: ""
  # none, optional or required. They must be signed by ca.crt.
  clientCertificates: none

access:
  # A Secret with access.toml. These rules hold for sidecars, too. Default: generated rules for the
  # shared daemons, unless they require client certificates.
  secret: ""
  # `helm install` generates the certificate, the rules and their tokens in NAME-credentials and
  # NAME-client, which Helm never changes or deletes. True lets an upgrade, too, generate them or
  # begin to use them. That locks out clients until they have NAME-client.
  generate: false

# Other namespaces whose pods may call the shared daemons; ["*"] for all. The pods need the label
# majorityd-client: "true".
clientNamespaces: []
# Other namespaces whose pods may have a sidecar. They must exist.
sidecarNamespaces: []

service:
  # For the Service NAME. Default: ClusterIP. Clients outside the cluster need a network policy of
  # your own that admits them, and a tls.secret for the name that they use.
  type: ""
  annotations: {}
  # For all Services. With IPv6 or a dual stack here, the daemons listen on IPv6, too.
  ipFamilyPolicy: ""
  # Such as [IPv6]. Kubernetes refuses to change the first one later.
  ipFamilies: []

networkPolicy:
  enabled: true

metrics:
  # The pods that may reach the operators' port.
  from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
      podSelector:
        matchLabels:
          app.kubernetes.io/name: prometheus
  # These two need the Prometheus Operator. It selects them by their labels.
  serviceMonitor:
    enabled: false
    labels: {}
    # With access.secret, the metrics of queues need a Secret with the key `token`.
    tokenSecret: ""
  alerts:
    enabled: false
    labels: {}
  # A ConfigMap for the dashboard sidecar of Grafana's chart.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

# `helm test` runs `majorityd verify`.
test:
  duration: 1m
  # Calls per second.
  rate: 100
  # With access.secret: a Secret with the key `token`.
  tokenSecret: ""
  # With client certificates: a Secret with tls.crt and tls.key.
  certificateSecret: ""
  # With the same defaults as bootstrapJob.resources.
  resources: {}
