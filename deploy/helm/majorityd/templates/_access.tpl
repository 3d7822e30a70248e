{{/* How the shared daemons and their clients know each other. */}}

{{/* The Secret that credentials.yaml generates for the daemons. */}}
{{- define "majorityd.credentials" -}}
{{- include "majorityd.name" . }}-credentials
{{- end }}

{{/* Not empty if the daemons use the generated access rules: the values name no other choice of access. */}}
{{- define "majorityd.usesGeneratedRules" -}}
{{- $allowsAnyone := include "majorityd.isOn" (list . "access" "allow_anyone") }}
{{- if not (or .Values.access.secret (eq .Values.tls.clientCertificates "required") $allowsAnyone) }}yes{{ end }}
{{- end }}

{{/* The Secret with the daemons' certificate. Empty without TLS. */}}
{{- define "majorityd.tlsSecret" -}}
{{- $isPlain := include "majorityd.isOn" (list . "access" "allow_anyone") }}
{{- if hasKey ((.Values.settings).grpc | default dict) "allow_plaintext" }}
  {{- $isPlain = include "majorityd.isOn" (list . "grpc" "allow_plaintext") }}
{{- end }}
{{- if .Values.tls.secret }}
  {{- .Values.tls.secret }}
{{- else if not $isPlain }}
  {{- include "majorityd.credentials" . }}
{{- end }}
{{- end }}

{{/* The Secret with the token of `helm test`. Empty for none. */}}
{{- define "majorityd.testTokenSecret" -}}
{{- if .Values.test.tokenSecret }}
  {{- .Values.test.tokenSecret }}
{{- else if include "majorityd.usesGeneratedRules" . }}
  {{- include "majorityd.name" . }}-client
{{- end }}
{{- end }}

{{/* access.toml. Takes the tokens by the names of their identities. */}}
{{- define "majorityd.generatedRules" -}}
# Applications. They can't change the cluster, and so can't send its data to another server.
[[identity]]
name = "client"
token_sha256 = ["{{ sha256sum .client }}"]
grants = [
  { services = ["locks", "queues", "keys"], prefixes = [""], rights = ["read", "use", "force", "admin"] },
  { services = ["cluster"], rights = ["read"] },
]

# Commands in a daemon's pod.
[[identity]]
name = "operator"
token_sha256 = ["{{ sha256sum .operator }}"]
grants = [
  { services = ["cluster", "locks", "queues", "keys"], prefixes = [""], rights = ["read", "use", "force", "admin"] },
]

# The metrics of queues.
[[identity]]
name = "prometheus"
token_sha256 = ["{{ sha256sum .prometheus }}"]
grants = [{ services = ["queues"], prefixes = [""], rights = ["read"] }]
{{ end }}
