{{- /* Takes the root context, other namespaces, and the label that their pods need. */}}
{{- define "majorityd.peer" -}}
{{- $others := index . 1 -}}
{{- if has "*" $others -}}
- namespaceSelector: {}
{{- else if $others -}}
- namespaceSelector:
    matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: In
        values: {{ prepend $others (first .).Release.Namespace | uniq | toJson }}
{{- end }}
{{- if $others }}{{ "\n  " }}{{ else }}- {{ end }}podSelector:
    matchLabels:
      {{ last . }}: "true"
{{- end }}

{{- if .Values.networkPolicy.enabled -}}
{{- $name := include "majorityd.name" . -}}
# Daemons accept clients and Prometheus. Probes come from the host, to which policies do not apply.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- include "majorityd.peer" (list . .Values.clientNamespaces "majorityd-client") | nindent 8 }}
      ports:
        - port: 7480
    {{- with .Values.metrics.from }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: 7481
    {{- end }}
{{- if not .Values.existingServers.addresses }}
---
# Servers accept daemons and pods with a sidecar, and may connect to nothing. A policy can't
# distinguish the containers of a pod, so only the password keeps the application out.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "majorityd.serversName" . }}
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ include "majorityd.serversName" . }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
        {{- include "majorityd.peer" (list . .Values.sidecarNamespaces "majorityd-sidecar") | nindent 8 }}
      ports:
        - port: 6379
{{- end }}
{{- end }}
