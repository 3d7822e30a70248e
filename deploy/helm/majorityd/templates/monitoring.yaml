{{- $name := include "majorityd.name" . }}
{{- $metrics := .Values.metrics }}
{{- if $metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson $metrics.serviceMonitor.labels }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: operators
      path: /metrics
      {{- if $metrics.serviceMonitor.tokenSecret }}
      authorization:
        credentials:
          name: {{ $metrics.serviceMonitor.tokenSecret }}
          key: token
      {{- else if include "majorityd.usesGeneratedRules" . }}
      authorization:
        credentials:
          name: {{ include "majorityd.credentials" . }}
          key: prometheus.token
      {{- end }}
{{- end }}
{{- if $metrics.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson $metrics.alerts.labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if $metrics.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson $metrics.dashboard.labels }}
data:
  majorityd.json: |
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
