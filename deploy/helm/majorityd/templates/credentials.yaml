{{- $name := include "majorityd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $secret := include "majorityd.credentials" . }}
{{- $client := printf "%s-client" $name }}

{{- /* The daemons' volumes that need the generated Secret. */}}
{{- $needed := list }}
{{- if and (not .Values.tls.secret) (include "majorityd.tlsSecret" .) }}{{ $needed = append $needed "tls" }}{{ end }}
{{- if include "majorityd.usesGeneratedRules" . }}{{ $needed = append $needed "access" }}{{ end }}

{{- if $needed }}
{{- $own := "set tls.secret to a Secret with a certificate" }}
{{- $risk := "To send tokens unencrypted, set settings.grpc.allow_plaintext=true" }}
{{- if has "access" $needed }}
  {{- $own = "set access.secret to a Secret with access rules, and tls.secret to one with a certificate" }}
  {{- $risk = "To serve every caller without a credential, set settings.access.allow_anyone=true" }}
{{- end }}
{{- if not (include "majorityd.seesCluster" .) }}
  {{- fail (printf "Helm can't read the cluster here, so each run would generate other credentials. Instead, %s. %s. For a dry run, use --dry-run=server" $own $risk) }}
{{- end }}

{{- $exists := lookup "v1" "Secret" $namespace $secret }}
{{- if not (or .Release.IsInstall .Values.access.generate) }}
  {{- /* The Secret alone proves nothing, because it outlives a rollback to daemons without credentials. */}}
  {{- $new := $needed }}
  {{- $daemons := lookup "apps/v1" "Deployment" $namespace $name }}
  {{- range ((($daemons.spec).template).spec).volumes }}
    {{- if eq ((.secret).secretName | default "") $secret }}{{ $new = without $new .name }}{{ end }}
  {{- end }}
  {{- if and $new (or $daemons (not $exists)) }}
    {{- fail (printf "this upgrade would lock out the running clients, which lack the chart's credentials. Set access.generate=true, and then give the clients the Secret %s. Or %s. %s" $client $own $risk) }}
  {{- else if not $exists }}
    {{- fail (printf "the Secret %s is missing, and new credentials would lock out the running clients. Restore it. Or delete the Secret %s, too, and set access.generate=true" $secret $client) }}
  {{- end }}
{{- end }}

{{- if not $exists }}
{{- if lookup "v1" "Secret" $namespace $client }}
  {{- fail (printf "the chart would replace the Secret %s with new credentials. Delete or rename that Secret first" $client) }}
{{- end }}
{{- $hosts := list "localhost" }}
{{- range $service := list $name (printf "%s-headless" $name) }}
  {{- range list "" (print "." $namespace) (print "." $namespace ".svc") (print "." $namespace ".svc.cluster.local") }}
    {{- $hosts = append $hosts (print $service .) }}
  {{- end }}
{{- end }}
{{- /* Nothing renews them, so they last for ten years. The CA's key is not stored. */}}
{{- $authority := genCA (printf "%s authority" $name) 3650 }}
{{- $certificate := genSignedCert $name (list "127.0.0.1") $hosts 3650 $authority }}
{{- $tokens := dict "client" (randAlphaNum 43) "operator" (randAlphaNum 43) "prometheus" (randAlphaNum 43) }}
# A hook is no part of the release, so later upgrades, rollbacks and uninstalls leave these Secrets alone.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ $namespace }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  access.toml: {{ include "majorityd.generatedRules" $tokens | b64enc }}
  operator.token: {{ b64enc $tokens.operator }}
  prometheus.token: {{ b64enc $tokens.prometheus }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $client }}
  namespace: {{ $namespace }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
data:
  ca.crt: {{ b64enc $authority.Cert }}
  token: {{ b64enc $tokens.client }}
{{- end }}
{{- end }}
