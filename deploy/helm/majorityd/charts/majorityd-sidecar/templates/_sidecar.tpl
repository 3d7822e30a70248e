{{/*
These templates give a pod its own daemon. deploy/helm/example shows where each one goes.

`container`, `volumes` and `gracePeriod` take a dictionary, which must agree with the release of the chart majorityd:

  image              the image of majorityd (required)
  imagePullPolicy    default: IfNotPresent
  name               the name of the release's Service; default: majorityd
  passwordSecret     its password.secret; default: NAME-password; "" for servers without a password
  passwordKey        its password.key; default: password
  accessSecret       its access.secret
  serversTlsSecret   its existingServers.tlsSecret
  resources          replaces the requests and limits of the container
  env                more variables for the daemon, as a list of names and values. If the release has
                     settings.nodes.allow_data_loss, list MAJORITYD__NODES__ALLOW_DATA_LOSS with "true"
  securityContext    fields that replace those of the container
  usePodUser         true runs the daemon as the pod's user, as OpenShift requires; default: user 65532
  gracePeriod        the pod's terminationGracePeriodSeconds; default: 660
*/}}

{{/* For the labels of the pod. The network policy of the servers admits it. */}}
{{- define "majorityd.sidecar.labels" -}}
majorityd-sidecar: "true"
{{- end }}

{{/*
For the spec of a Job's pod, unless it has a period of its own. After SIGTERM the sidecar may linger to measure an
overdue lease. The default is 50 s for the application, plus the defaults of grpc.shutdown_grace (10 s) and
healing.linger_max (10 min). If you raise one of these, pass a longer period.
*/}}
{{- define "majorityd.sidecar.gracePeriod" -}}
terminationGracePeriodSeconds: {{ ternary 660 .gracePeriod (kindIs "invalid" .gracePeriod) | int }}
{{- end }}

{{/* For `env` of the application's container. */}}
{{- define "majorityd.sidecar.env" -}}
- name: MAJORITYD_ENDPOINT
  value: unix:///run/majorityd/majorityd.sock
{{- end }}

{{/* For `volumeMounts` of the application's container. */}}
{{- define "majorityd.sidecar.volumeMounts" -}}
- name: majorityd-socket
  mountPath: /run/majorityd
{{- end }}

{{/* For `initContainers`, before all that use the daemon. */}}
{{- define "majorityd.sidecar.container" -}}
- name: majorityd
  image: {{ required "the sidecar needs `image`: the image of majorityd" .image }}
  imagePullPolicy: {{ .imagePullPolicy | default "IfNotPresent" }}
  # A native sidecar starts before the application, stops after it, and lets a Job finish.
  restartPolicy: Always
  env:
    {{- include "majorityd.daemon.env" . | nindent 4 }}
    {{- include "majorityd.sidecar.env" . | nindent 4 }}
    {{- /* Server-side apply refuses a variable that appears twice. */}}
    {{- if not (contains `"name":"TOKIO_WORKER_THREADS"` (toJson .env)) }}
    # Otherwise the daemon's threads, and so its memory, grow with the cores of the host.
    - name: TOKIO_WORKER_THREADS
      value: "1"
    {{- end }}
    {{- with .env }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  # There is no readiness probe, because the pod may have work that needs no daemon.
  startupProbe:
    exec:
      command: [/usr/local/bin/majorityd, probe]
    periodSeconds: 1
    timeoutSeconds: 5
    failureThreshold: 120
    terminationGracePeriodSeconds: 30
  livenessProbe:
    exec:
      command: [/usr/local/bin/majorityd, probe, --timeout=10s]
    periodSeconds: 20
    timeoutSeconds: 15
    failureThreshold: 3
    # Otherwise a daemon that hangs would get the pod's grace period, which is long for a Job.
    terminationGracePeriodSeconds: 30
  resources:
    {{- .resources | default (include "majorityd.sidecar.resources" . | fromYaml) | toYaml | nindent 4 }}
  securityContext:
    {{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
    {{- if not .usePodUser }}
      {{- $_ := merge $security (dict "runAsUser" 65532 "runAsGroup" 65532) }}
    {{- end }}
    {{- include "majorityd.containerSecurity" (list $security .) | nindent 4 }}
  volumeMounts:
    {{- include "majorityd.sidecar.volumeMounts" . | nindent 4 }}
    - name: majorityd-settings
      mountPath: /etc/majorityd
      readOnly: true
{{- end }}

{{/* For `volumes`. */}}
{{- define "majorityd.sidecar.volumes" -}}
- name: majorityd-socket
  # The cluster autoscaler does not remove a host that has an emptyDir on its disk.
  emptyDir:
    medium: Memory
# It has the password of the servers. Mount it in no other container.
- name: majorityd-settings
  {{- $configMap := printf "%s-sidecar" (.name | default "majorityd") }}
  {{- include "majorityd.daemon.files" (merge (dict "configMap" $configMap) .) | nindent 2 }}
{{- end }}
