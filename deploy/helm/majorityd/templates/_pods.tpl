{{/* The arguments for the templates of the chart majorityd-sidecar. */}}
{{- define "majorityd.daemonOptions" -}}
image: {{ include "majorityd.image" . | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
name: {{ include "majorityd.name" . | quote }}
passwordSecret: {{ include "majorityd.passwordSecret" . | quote }}
passwordKey: {{ .Values.password.key | quote }}
accessSecret: {{ .Values.access.secret | quote }}
serversTlsSecret: {{ .Values.existingServers.tlsSecret | quote }}
usePodUser: {{ .Values.openshift | default false }}
securityContext: {{ toJson (.Values.sidecar).securityContext }}
env: {{ include "majorityd.withDataLoss" (list . (.Values.sidecar).extraEnv) }}
resources:
  {{- $defaults := include "majorityd.sidecar.resources" . | fromYaml }}
  {{- include "majorityd.resources" (list . $defaults (.Values.sidecar).resources) | nindent 2 }}
{{- end }}

{{/* The start of every pod's spec. Takes the root context, and .Values.daemons or .Values.servers. */}}
{{- define "majorityd.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with include "majorityd.serviceAccount" (first .) }}
serviceAccountName: {{ . }}
{{- end }}
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ .name }}{{ else }}{{ . }}{{ end }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick (last .) "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* The same for pods that run one command. They go to the daemons' hosts, even beside a daemon. */}}
{{- define "majorityd.commandPod" -}}
{{- include "majorityd.pod" (list . .Values.daemons) }}
{{- with (.Values.daemons.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes the root context, .Values.daemons or .Values.servers, the image's user, and more defaults. */}}
{{- define "majorityd.podSecurity" -}}
{{- $given := (index . 1).podSecurityContext | default dict }}
{{- $defaults := merge (dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault")) (last .) }}
{{- if not (first .).Values.openshift }}
  {{- /* Only a new fsGroup makes Kubernetes give a new user access to the files on a volume. */}}
  {{- $id := $given.runAsUser | default (index . 2) }}
  {{- $_ := merge $defaults (dict "runAsUser" $id "runAsGroup" $id "fsGroup" $id) }}
{{- end }}
{{- include "majorityd.override" (list $defaults $given) }}
{{- end }}

{{/* For a container that runs one command. Takes the root context, and .Values.bootstrapJob or .Values.test. */}}
{{- define "majorityd.command" -}}
{{- $defaults := dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "memory" "256Mi") -}}
resources:
  {{- include "majorityd.resources" (list (first .) $defaults (last .).resources) | nindent 2 }}
securityContext:
  {{- include "majorityd.containerSecurity" (list dict (first .).Values.daemons) | nindent 2 }}
{{- end }}

{{/* Gives a workload a sidecar. Takes the arguments of the sidecar. */}}
{{- define "majorityd.patch" -}}
spec:
  template:
    metadata:
      labels:
        {{- include "majorityd.sidecar.labels" . | nindent 8 }}
    spec:
      initContainers:
        {{- include "majorityd.sidecar.container" . | nindent 8 }}
      volumes:
        {{- include "majorityd.sidecar.volumes" . | nindent 8 }}
{{- end }}
