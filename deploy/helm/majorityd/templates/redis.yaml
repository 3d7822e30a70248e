{{- if not .Values.existingServers.addresses -}}
{{- $name := include "majorityd.serversName" . -}}
{{- $servers := .Values.servers -}}
# The daemons find the servers at {{ $name }}-0.{{ $name }}:6379 and so on.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: &labels
    app.kubernetes.io/name: {{ $name }}
spec:
  clusterIP: None
  {{- include "majorityd.ipFamilies" . }}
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
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: &labels
    app.kubernetes.io/name: {{ $name }}
  annotations:
    # The Deployment that deploy/roll-servers asks about the servers.
    majorityd/daemons: {{ include "majorityd.name" . }}
spec:
  serviceName: {{ $name }}
  # The number of addresses in majorityd.toml. Scaling does not resize the cluster.
  replicas: {{ $servers.count }}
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
        app.kubernetes.io/name: {{ $name }}
        {{- with $servers.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/settings: {{ print (include "majorityd.redisSettings" .) (.Files.Get "files/start.sh") | sha256sum | quote }}
        {{- with $servers.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "majorityd.pod" (list . $servers) | nindent 6 }}
      {{- $affinity := deepCopy ($servers.affinity | default dict) }}
      {{- if $servers.onePerHost }}
      {{- $anti := $affinity.podAntiAffinity | default dict }}
      {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app.kubernetes.io/name" $name)) }}
      {{- $_ := prepend (get $anti $required | default list) $term | set $anti $required | set $affinity "podAntiAffinity" }}
      # One server per host, so that a failed host takes only one server with it. A server without a
      # free host must wait.
      {{- end }}
      {{- with $affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- with $servers.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
        {{- end }}
      terminationGracePeriodSeconds: 30
      securityContext:
        # 999 is the user `redis` in the image.
        {{- include "majorityd.podSecurity" (list . $servers 999 (dict "fsGroupChangePolicy" "OnRootMismatch")) | nindent 8 }}
      containers:
        - name: redis
          image: {{ $servers.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          args: [sh, /etc/redis/start.sh]
          env:
            # The server's password. redis-cli reads this variable, so the probes have it, too.
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef:
                  name: {{ include "majorityd.passwordSecret" . }}
                  key: {{ .Values.password.key }}
            - name: OTHER_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "majorityd.passwordSecret" . }}
                  key: other-password
                  optional: true
            {{- with $servers.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            {{- toYaml $servers.resources | nindent 12 }}
          securityContext:
            {{- include "majorityd.containerSecurity" (list dict $servers) | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            - name: settings
              mountPath: /etc/redis
              readOnly: true
      volumes:
        - name: settings
          configMap:
            name: {{ $name }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- if ne (int $servers.count) 3 }}
        # Kubernetes refuses changes here. So the number of servers stays, even if Helm can't check it.
        annotations:
          majorityd/servers: {{ $servers.count | quote }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $servers.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $servers.storage.size }}
---
# When hosts are drained or servers are updated, only one server may be down at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: &labels
    app.kubernetes.io/name: {{ $name }}
spec:
  maxUnavailable: 1
  # While one server is not ready, no other may be evicted.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: *labels
{{- end }}
