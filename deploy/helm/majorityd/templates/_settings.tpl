{{/* majorityd.toml. Takes the root context, and the settings in which sidecars and shared daemons differ. */}}
{{- define "majorityd.settings" -}}
{{- $root := first . }}
{{- $existing := $root.Values.existingServers }}
{{- $nodes := dict "addresses" $existing.addresses }}
{{- if not $existing.addresses }}
  {{- range include "majorityd.serverHosts" $root | splitList " " }}
    {{- $_ := printf "redis://%s:6379" . | append $nodes.addresses | set $nodes "addresses" }}
  {{- end }}
{{- end }}
{{- if $existing.tlsSecret }}
  {{- $_ := set $nodes "tls" (dict "ca_file" "/etc/majorityd/ca.crt") }}
  {{- if $existing.clientCertificate }}
    {{- $_ := merge $nodes.tls (dict "cert_file" "/etc/majorityd/tls.crt" "key_file" "/etc/majorityd/tls.key") }}
  {{- end }}
{{- end }}
{{- $own := dict "cluster" (dict "founding" "manual") "nodes" $nodes }}
{{- $given := deepCopy ($root.Values.settings | default dict) }}
{{- /* Variables have these. A pod of 1.2.0 that restarts reads this file, too, and would refuse them. */}}
{{- $_ := unset ($given.nodes | default dict) "allow_data_loss" }}
{{- if not (unset ($given.access | default dict) "allow_anyone") }}{{ $_ = unset $given "access" }}{{ end -}}
# deploy/majorityd.toml explains all settings. Keep `founding = "manual"`: volumes may get lost, and
# a daemon can't tell such servers from new ones.
{{- range $section, $settings := mergeOverwrite $given $own (last .) }}

[{{ $section }}]
  {{- /* Not toToml: it writes the numbers of a values file as 1.0. */}}
  {{- range $key, $value := $settings }}
    {{- if kindIs "map" $value }}
      {{- range $inner, $value := $value }}
{{ $key }}.{{ $inner }} = {{ toJson $value }}
      {{- end }}
    {{- else }}
{{ $key }} = {{ toJson $value }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Not empty if a boolean in `settings` is true for the daemon. Takes the root context, the section and the key. */}}
{{- define "majorityd.isOn" -}}
{{- $section := get ((first .).Values.settings | default dict) (index . 1) | default dict }}
{{- if has (get $section (last .) | toString | lower) (list "true" "on" "yes" "1") }}yes{{ end }}
{{- end }}

{{/* Takes the root context and the variables of a daemon or sidecar. Adds nodes.allow_data_loss, and returns JSON. */}}
{{- define "majorityd.withDataLoss" -}}
{{- $env := last . | default list }}
{{- if include "majorityd.isOn" (list (first .) "nodes" "allow_data_loss") }}
  {{- $env = prepend $env (dict "name" "MAJORITYD__NODES__ALLOW_DATA_LOSS" "value" "true") }}
{{- end }}
{{- toJson $env }}
{{- end }}

{{- define "majorityd.sharedSettings" -}}
{{- /* [::] accepts IPv4, too. It is not the default, because a kernel without IPv6 refuses it. */}}
{{- $service := .Values.service | default dict }}
{{- $hasIpv6 := or (has "IPv6" $service.ipFamilies) (hasSuffix "DualStack" ($service.ipFamilyPolicy | default "")) }}
{{- $any := ternary "[::]" "0.0.0.0" $hasIpv6 }}
{{- $grpc := dict "listen" (((.Values.settings).grpc).listen | default (print $any ":7480")) "allow_plaintext" true }}
{{- $http := dict "listen" (((.Values.settings).http).listen | default (print $any ":7481")) "allow_remote" true }}
{{- /* An image of another version may refuse this setting. */}}
{{- $hasOwnImage := (ternary .Values.image (dict "tag" .Values.image) (kindIs "map" .Values.image)).tag }}
{{- if not (or $hasOwnImage (hasKey ((.Values.settings).http | default dict) "queue_metrics_by_size")) }}
  {{- $_ := set $http "queue_metrics_by_size" true }}
{{- end }}
{{- include "majorityd.settings" (list . (dict "grpc" $grpc "http" $http)) }}
{{- end }}

{{/* Only containers that mount the socket can reach it, so every user may. */}}
{{- define "majorityd.sidecarSettings" -}}
{{- $grpc := dict "listen" "off" "unix_socket" "/run/majorityd/majorityd.sock" "unix_socket_access" "all" }}
{{- include "majorityd.settings" (list . (dict "grpc" $grpc "http" (dict "listen" "off"))) }}
{{- end }}

{{- define "majorityd.redisSettings" -}}
# A server that evicts keys would lose locks that clients hold. Give Redis half of the pod's memory,
# because rewriting the append-only file copies data that changes in the meantime.
maxmemory {{ .Values.servers.maxmemory }}
maxmemory-policy noeviction

# Only matters if all servers stop at the same time: with `everysec`, up to one second of
# acknowledged changes may be lost. `always` loses nothing, but every write waits for the disk.
appendonly yes
appendfsync {{ .Values.servers.appendfsync }}
save ""

dir /data
{{- with .Values.servers.extraConfig }}

{{ trim . }}
{{- end }}
{{- end }}

{{/* Takes a redis.conf. Returns a line of it that keeps a server from syncing each write, if it has one. */}}
{{- define "majorityd.weakSync" -}}
{{- $weak := "" }}
{{- range $name, $safe := dict "appendonly" "yes" "appendfsync" "always" "no-appendfsync-on-rewrite" "no" }}
  {{- /* Redis takes the last line. */}}
  {{- $line := regexFindAll (printf `(?im)^\s*%s\s+["']?\w+` $name) $ -1 | last | default $safe }}
  {{- $value := regexFind `\w+$` $line | lower }}
  {{- if ne $value $safe }}{{ $weak = print $name " " $value }}{{ end }}
{{- end }}
{{- $weak }}
{{- end }}
