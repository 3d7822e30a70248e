# Generated from deploy/helm/majorityd.
# The daemons find the servers at redis-0.redis:6379 and so on.
apiVersion: v1
kind: Service
metadata:
  name: redis
  labels: &labels
    app.kubernetes.io/name: redis
spec:
  clusterIP: None
  # The daemons must reach a restarted server before it is ready, because it is ready only after
  # they have copied all data to it.
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - name: redis
      port: 6379
      targetPort: redis
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis
  labels: &labels
    app.kubernetes.io/name: redis
  annotations:
    # The Deployment that deploy/roll-servers asks about the servers.
    majorityd/daemons: majorityd
spec:
  serviceName: redis
  # The number of addresses in majorityd.toml. Scaling does not resize the cluster.
  replicas: 3
  # Start all at the same time: a cluster is created or recovered only when all servers answer.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update would restart a server while another one is down, and so cost
  # the quorum. After a change, run deploy/roll-servers.
  updateStrategy:
    type: OnDelete
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels:
        app.kubernetes.io/name: redis
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # One server per host, so that a failed host takes only one server with it. A server without a
      # free host must wait.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: redis
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
      terminationGracePeriodSeconds: 30
      securityContext:
        # 999 is the user `redis` in the image.
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: redis
          image: redis
          args: [sh, /etc/redis/start.sh]
          env:
            # The server's password. redis-cli reads this variable, so the probes have it, too.
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef:
                  name: majorityd-password
                  key: token
            - name: OTHER_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: majorityd-password
                  key: other-password
                  optional: true
          ports:
            - name: redis
              containerPort: 6379
          # A server does not answer while it loads its data, which may take long.
          startupProbe:
            exec:
              command: [sh, -c, "redis-cli ping | grep -qE 'PONG|MISCONF'"]
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          # A server whose disk has failed refuses PING, but its data can still be read. A restart would
          # lose it. So only the connection counts.
          livenessProbe:
            tcpSocket:
              port: redis
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A server is ready when it is a member of the cluster. After a restart, the daemons first
          # copy all data to it. Until then, the disruption budget below protects the others. The probe
          # writes, so a disk that stalls makes the server unready until it has been quick for 10 s.
          readinessProbe:
            exec:
              command: [redis-cli, -e, --eval, /etc/redis/is-member.lua]
            periodSeconds: 2
            timeoutSeconds: 1
            failureThreshold: 1
            successThreshold: 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: data
              mountPath: /data
            - name: settings
              mountPath: /etc/redis
              readOnly: true
      volumes:
        - name: settings
          configMap:
            name: redis
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 4Gi
---
# When hosts are drained or servers are updated, only one server may be down at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redis
  labels: &labels
    app.kubernetes.io/name: redis
spec:
  maxUnavailable: 1
  # While one server is not ready, no other may be evicted.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: *labels
