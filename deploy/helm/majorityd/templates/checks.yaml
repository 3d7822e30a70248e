{{- /* Refuses values that values.schema.json can't judge, or can't explain. */}}
{{- $existing := .Values.existingServers }}
{{- $name := include "majorityd.name" . }}

{{- /* Kubernetes builds labels of at most 63 characters from it. */}}
{{- if or (gt (len $name) 40) (not (regexMatch "^[a-z][-a-z0-9]*$" $name)) }}
  {{- fail (printf "the name %q must start with a letter, have no dot, and have at most 40 characters: set fullnameOverride" $name) }}
{{- end }}

{{- $reserved := dict
  "cluster.bootstrap" "it would skip the wait after the servers have lost their data"
  "cluster.founding" "daemons would found a second cluster on empty servers"
  "nodes.addresses" "use existingServers.addresses"
  "nodes.password" "use password.secret"
  "nodes.password_file" "use password.secret"
  "nodes.tls" "use existingServers.tlsSecret"
  "grpc.unix_socket" "the sidecars need the chart's value"
  "grpc.tls" "use tls.secret"
  "access.file" "use access.secret"
}}
{{- range $section, $settings := .Values.settings }}
  {{- range $key, $_ := $settings }}
    {{- with get $reserved (printf "%s.%s" $section $key) }}
      {{- fail (printf "remove settings.%s.%s: %s" $section $key .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $variables := deepCopy $reserved }}
{{- range list "grpc.listen" "http.listen" "grpc.allow_plaintext" "access.allow_anyone" "nodes.allow_data_loss" }}
  {{- $_ := set $variables . (print "use settings." .) }}
{{- end }}
{{- range concat (.Values.daemons.extraEnv | default list) ((.Values.sidecar).extraEnv | default list) }}
  {{- $variable := .name }}
  {{- $path := lower $variable | splitList "__" }}
  {{- if and (eq (first $path) "majorityd") (gt (len $path) 2) }}
    {{- with get $variables (slice $path 1 3 | join ".") }}
      {{- fail (printf "remove %s from extraEnv: %s" $variable .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $section, $port := dict "grpc" 7480 "http" 7481 }}
  {{- $settings := get ($.Values.settings | default dict) $section | default dict }}
  {{- $allowed := list (print "0.0.0.0:" $port) (print "[::]:" $port) }}
  {{- if and (hasKey $settings "listen") (not (has $settings.listen $allowed)) }}
    {{- fail (printf "settings.%s.listen must be %s: the Services and probes need one of these" $section (join " or " $allowed)) }}
  {{- end }}
{{- end }}

{{- range $part := list "daemons" "servers" }}
  {{- range $label, $_ := (get $.Values $part).podLabels }}
    {{- if has $label (list "app.kubernetes.io/name" "majorityd-client" "majorityd-sidecar") }}
      {{- fail (printf "remove %s from %s.podLabels: Services and network policies select pods by it" $label $part) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if regexMatch "(?im)^\\s*(requirepass|user|masterauth)\\s" .Values.servers.extraConfig }}
  {{- fail "servers.extraConfig goes into a ConfigMap, so it may have no users or passwords: use password.secret" }}
{{- end }}
{{- if and (ne .Values.tls.clientCertificates "none") (not .Values.tls.secret) }}
  {{- fail "tls.clientCertificates needs tls.secret" }}
{{- end }}
{{- if and (include "majorityd.isOn" (list . "access" "allow_anyone")) (or .Values.access.secret .Values.access.generate) }}
  {{- fail "settings.access.allow_anyone is for daemons without access rules: set it to false, or remove access.secret and access.generate" }}
{{- end }}
{{- if and $existing.clientCertificate (not $existing.tlsSecret) }}
  {{- fail "existingServers.clientCertificate needs existingServers.tlsSecret" }}
{{- end }}
{{- if and .Values.servers.shortAddresses .Values.sidecarNamespaces }}
  {{- fail "sidecars in other namespaces can't find the servers with servers.shortAddresses" }}
{{- end }}

{{- $limit := ((.Values.servers.resources).limits).memory }}
{{- if and $limit (not $existing.addresses) }}
  {{- /* Redis takes the last line, which may come from servers.extraConfig. */}}
  {{- $line := regexFindAll `(?im)^\s*maxmemory\s+["']?\w+` (include "majorityd.redisSettings" .) -1 | last | default "" }}
  {{- $maxmemory := regexFind `\w+$` $line }}
  {{- if gt (include "majorityd.redisBytes" $maxmemory | float64) (include "majorityd.quantity" $limit | float64) }}
    {{- fail (printf "the servers' maxmemory (%s) exceeds servers.resources.limits.memory (%v), so a full server would be killed. Set the limit to twice servers.maxmemory" $maxmemory $limit) }}
  {{- end }}
{{- end }}

{{- if not (or $existing.addresses (include "majorityd.isOn" (list . "nodes" "allow_data_loss"))) }}
  {{- with include "majorityd.weakSync" (include "majorityd.redisSettings" .) }}
    {{- fail (printf "with `%s`, a power cut can lose acknowledged writes, so the daemons would refuse new data. Set servers.appendfsync=always, and don't weaken it in servers.extraConfig. To accept such a loss, set settings.nodes.allow_data_loss=true" .) }}
  {{- end }}
  {{- /* An upgrade restarts no server, so they keep their old settings for now. */}}
  {{- $installed := (lookup "v1" "ConfigMap" .Release.Namespace (include "majorityd.serversName" .)).data | default dict }}
  {{- with include "majorityd.weakSync" (get $installed "redis.conf") }}
    {{- fail (printf "the servers keep `%s` until they restart, so the daemons would refuse new data. Upgrade with settings.nodes.allow_data_loss=true, run deploy/roll-servers, and then set it to false" .) }}
  {{- end }}
{{- end }}

{{- if $existing.addresses }}
  {{- if not (has (len $existing.addresses) (list 1 3 5 7)) }}
    {{- fail "existingServers.addresses needs 1, 3, 5 or 7 addresses" }}
  {{- end }}
  {{- if contains "@" (join "" $existing.addresses) }}
    {{- fail "existingServers.addresses go into a ConfigMap, so they may have no user or password: use settings.nodes.username and password.secret" }}
  {{- end }}
  {{- if and $existing.havePassword (not .Values.password.secret) }}
    {{- fail "set password.secret to a Secret with the password of the existing servers, or set existingServers.havePassword to false" }}
  {{- end }}
{{- end }}

{{- /* The servers of an earlier revision or install, if they still exist. */}}
{{- $before := (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-installed" $name)).data | default dict }}
{{- $servers := include "majorityd.serversName" . }}
{{- if $before.serversName }}
  {{- $run := lookup "apps/v1" "StatefulSet" .Release.Namespace $before.serversName }}
  {{- if and $run (or $existing.addresses (ne $before.serversName $servers)) }}
    {{- fail (printf "these values would delete the servers %s. Keep servers.name and leave existingServers.addresses empty. If the cluster has moved to other servers, delete that StatefulSet first" $before.serversName) }}
  {{- end }}
  {{- if and (not $existing.addresses) (or $run (include "majorityd.volumes" .)) (ne $before.serversCount (toString .Values.servers.count)) }}
    {{- fail (printf "the cluster has %s servers, and servers.count can't change that. Set it to %s. For another number, see \"Another number of servers\" in docs/guides/kubernetes.md" $before.serversCount $before.serversCount) }}
  {{- end }}
{{- end }}
