{{- $name := include "majorityd.name" . -}}
{{- $options := include "majorityd.daemonOptions" . | fromYaml -}}
{{- $tls := include "majorityd.tlsSecret" . -}}
{{- $hasGeneratedRules := include "majorityd.usesGeneratedRules" . -}}
# Inside the Kubernetes cluster, clients find the daemons at {{ $name }}:7480. This name has one
# address, and Kubernetes chooses a daemon for each connection.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: &labels
    app.kubernetes.io/name: {{ $name }}
  {{- with (.Values.service).annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  {{- include "majorityd.ipFamilies" . }}
  selector: *labels
  ports:
    - name: grpc
      port: 7480
      targetPort: grpc
      appProtocol: {{ if $tls }}https{{ else }}kubernetes.io/h2c{{ end }}
---
# The name {{ $name }}-headless has the address of each daemon that is ready. Use it for an immediate
# failover: when a daemon fails, gRPC libraries connect to another address of the same name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ .Release.Namespace }}
  labels: &labels
    app.kubernetes.io/name: {{ $name }}
spec:
  clusterIP: None
  {{- include "majorityd.ipFamilies" . }}
  selector: *labels
  ports:
    - name: grpc
      port: 7480
      targetPort: grpc
      appProtocol: {{ if $tls }}https{{ else }}kubernetes.io/h2c{{ end }}
---
# Prometheus finds each daemon here, also one that is not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  {{- include "majorityd.ipFamilies" . }}
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - name: operators
      port: 7481
      targetPort: operators
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: &labels
    app.kubernetes.io/name: {{ $name }}
spec:
  # Daemons are stateless. Run as many as the load needs, but at least two, so that one may fail.
  replicas: {{ .Values.daemons.replicas }}
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
        {{- with .Values.daemons.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/settings: {{ include "majorityd.sharedSettings" . | sha256sum | quote }}
        {{- with .Values.daemons.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "majorityd.pod" (list . .Values.daemons) | nindent 6 }}
      affinity:
        {{- with .Values.daemons.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.daemons.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: *labels
        {{- end }}
      {{- with .Values.daemons.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # Longer than preStop, grpc.shutdown_grace and healing.linger_max together.
      terminationGracePeriodSeconds: {{ include "majorityd.sharedGracePeriod" . }}
      securityContext:
        {{- include "majorityd.podSecurity" (list . .Values.daemons 65532 dict) | nindent 8 }}
      containers:
        - name: majorityd
          image: {{ $options.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          env:
            {{- if $tls }}
            - name: MAJORITYD__GRPC__ALLOW_PLAINTEXT
              value: "false"
            - name: MAJORITYD__GRPC__TLS__CERT_FILE
              value: /etc/majorityd-tls/tls.crt
            - name: MAJORITYD__GRPC__TLS__KEY_FILE
              value: /etc/majorityd-tls/tls.key
            {{- if ne .Values.tls.clientCertificates "none" }}
            - name: MAJORITYD__GRPC__TLS__CLIENT_CA_FILE
              value: /etc/majorityd-tls/ca.crt
            - name: MAJORITYD__GRPC__TLS__CLIENT_AUTH
              value: {{ .Values.tls.clientCertificates }}
            {{- end }}
            # For commands run inside the container.
            - name: MAJORITYD_ENDPOINT
              value: https://localhost:7480
            - name: MAJORITYD_TLS_CA
              value: /etc/majorityd-tls/ca.crt
            {{- end }}
            {{- if $hasGeneratedRules }}
            - name: MAJORITYD__ACCESS__FILE
              value: /etc/majorityd-access/access.toml
            # For commands run inside the container.
            - name: MAJORITYD_TOKEN_FILE
              value: /etc/majorityd-access/operator.token
            {{- else if include "majorityd.isOn" (list . "access" "allow_anyone") }}
            - name: MAJORITYD__ACCESS__ALLOW_ANYONE
              value: "true"
            {{- end }}
            {{- include "majorityd.daemon.env" $options | nindent 12 }}
            {{- include "majorityd.sharedEnv" . | fromJsonArray | toYaml | nindent 12 }}
          ports:
            - name: grpc
              containerPort: 7480
            - name: operators
              containerPort: 7481
          # A daemon is alive if it answers, even without a quorum. Restarting it would not bring
          # servers back.
          livenessProbe:
            {{- if $tls }}
            httpGet:
              path: /livez
              port: operators
            {{- else }}
            grpc:
              port: 7480
              service: liveness
            {{- end }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # A daemon is unready only if another one could do better. So clients still reach a daemon
          # without a quorum and hear NO_QUORUM, and they can free the memory of full servers.
          readinessProbe:
            {{- if $tls }}
            httpGet:
              path: /readiness
              port: operators
            {{- else }}
            grpc:
              port: 7480
              service: readiness
            {{- end }}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # Kubernetes may send new clients here until all nodes know that this pod is stopping.
            preStop:
              sleep:
                seconds: 5
          resources:
            {{- toYaml .Values.daemons.resources | nindent 12 }}
          securityContext:
            {{- include "majorityd.containerSecurity" (list dict .Values.daemons) | nindent 12 }}
          volumeMounts:
            {{- if $tls }}
            - name: tls
              mountPath: /etc/majorityd-tls
              readOnly: true
            {{- end }}
            {{- if $hasGeneratedRules }}
            - name: access
              mountPath: /etc/majorityd-access
              readOnly: true
            {{- end }}
            - name: settings
              mountPath: /etc/majorityd
              readOnly: true
      volumes:
        {{- if $tls }}
        - name: tls
          secret:
            secretName: {{ $tls }}
            defaultMode: 0440
        {{- end }}
        {{- if $hasGeneratedRules }}
        - name: access
          secret:
            secretName: {{ include "majorityd.credentials" . }}
            defaultMode: 0440
        {{- end }}
        - name: settings
          {{- include "majorityd.daemon.files" (set $options "configMap" $name) | nindent 10 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: &labels
    app.kubernetes.io/name: {{ $name }}
spec:
  maxUnavailable: 1
  # A daemon that is not ready serves no client, so it may always be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: *labels
