{{/* How long pods need to stop. */}}

{{/*
The variables of shared daemons and of the bootstrap Job, as JSON. These daemons need not linger, because others
measure the rest. The variable is only a default, so the user's healing.linger_max still counts.
*/}}
{{- define "majorityd.sharedEnv" -}}
{{- $env := include "majorityd.withDataLoss" (list . .Values.daemons.extraEnv) | fromJsonArray }}
{{- if not (contains `"name":"MAJORITYD_DEFAULT_LINGER_MAX"` (toJson $env)) }}
  {{- $env = prepend $env (dict "name" "MAJORITYD_DEFAULT_LINGER_MAX" "value" "0s") }}
{{- end }}
{{- toJson $env }}
{{- end }}

{{/* For these daemons. 20 s cover preStop and the daemon's last steps. */}}
{{- define "majorityd.sharedGracePeriod" -}}
{{- include "majorityd.stopSeconds" (list . (include "majorityd.sharedEnv" . | fromJsonArray)) | add 20 }}
{{- end }}

{{/*
A JSON patch that gives a Job's sidecar the time to linger, after 50 s for the application. Takes the root context, and
the path to the Job. No kind of patch can choose the larger of two numbers, so this one refuses to replace any.
*/}}
{{- define "majorityd.gracePatch" -}}
{{- $path := print (last .) "/spec/template/spec/terminationGracePeriodSeconds" }}
{{- $seconds := include "majorityd.stopSeconds" (list (first .) ((first .).Values.sidecar).extraEnv) -}}
# This test fails if the pod has a period of its own. Add {{ $seconds }} s to that, and leave out this patch.
- op: test
  path: {{ $path }}
  value: null
- op: add
  path: {{ $path }}
  value: {{ add 50 $seconds }}
{{- end }}

{{/* grpc.shutdown_grace plus healing.linger_max. Takes the root context, and the daemon's variables. */}}
{{- define "majorityd.stopSeconds" -}}
{{- $env := dict }}
{{- range last . }}{{ $_ := set $env (upper .name) .value }}{{ end }}
{{- $grace := list "10s" (((first .).Values.settings).grpc).shutdown_grace $env.MAJORITYD__GRPC__SHUTDOWN_GRACE }}
{{- $linger := list "10m" $env.MAJORITYD_DEFAULT_LINGER_MAX (((first .).Values.settings).healing).linger_max $env.MAJORITYD__HEALING__LINGER_MAX }}
{{- add (without $grace nil | last | include "majorityd.seconds") (without $linger nil | last | include "majorityd.seconds") }}
{{- end }}

{{/* A duration such as "1h 30.5min" in seconds, rounded up. The daemon refuses the longer units in these settings. */}}
{{- define "majorityd.seconds" -}}
{{- $units := dict "s|secs?|seconds?" 1 "m|mins?|minutes?" 60 "h|hrs?|hours?" 3600 "d|days?" 86400 "ms|msec|millis" 0.001 }}
{{- $sum := 0 }}
{{- range $part := regexFindAll "[0-9.]+[^0-9.]+" (toString . | replace " " "") -1 }}
  {{- range $names, $seconds := $units }}
    {{- if regexMatch (printf "^[0-9.]+(%s)$" $names) $part }}
      {{- $sum = regexFind "[0-9.]+" $part | mulf $seconds | addf $sum }}
    {{- end }}
  {{- end }}
{{- end }}
{{- ceil $sum | int }}
{{- end }}
