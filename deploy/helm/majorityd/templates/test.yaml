{{- $name := include "majorityd.name" . -}}
{{- $test := .Values.test -}}
{{- $tls := include "majorityd.tlsSecret" . -}}
{{- $token := include "majorityd.testTokenSecret" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-verify
  namespace: {{ .Release.Namespace }}
  labels:
    majorityd-client: "true"
    {{- with .Values.daemons.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "majorityd.commandPod" . | nindent 2 }}
  restartPolicy: Never
  securityContext:
    {{- include "majorityd.podSecurity" (list . .Values.daemons 65532 dict) | nindent 4 }}
  containers:
    - name: verify
      image: {{ include "majorityd.image" . }}
      imagePullPolicy: {{ .Values.imagePullPolicy }}
      args:
        - verify
        - --duration={{ $test.duration }}
        - --rate={{ $test.rate }}
        {{- if and $token (not $tls) }}
        - --allow-plaintext-token
        {{- end }}
      env:
        - name: MAJORITYD_ENDPOINT
          value: http{{ if $tls }}s{{ end }}://{{ $name }}:7480
        {{- if $tls }}
        - name: MAJORITYD_TLS_CA
          value: /etc/verify/ca.crt
        {{- end }}
        {{- if $token }}
        - name: MAJORITYD_TOKEN_FILE
          value: /etc/verify/token
        {{- end }}
        {{- if $test.certificateSecret }}
        - name: MAJORITYD_TLS_CERT
          value: /etc/verify/tls.crt
        - name: MAJORITYD_TLS_KEY
          value: /etc/verify/tls.key
        {{- end }}
      {{- include "majorityd.command" (list . $test) | nindent 6 }}
  {{- if or $tls $token $test.certificateSecret }}
      volumeMounts:
        - name: credentials
          mountPath: /etc/verify
          readOnly: true
  volumes:
    - name: credentials
      projected:
        sources:
          {{- with $tls }}
          - secret:
              name: {{ . }}
              items: [{key: ca.crt, path: ca.crt}]
          {{- end }}
          {{- with $token }}
          - secret:
              name: {{ . }}
              items: [{key: token, path: token}]
          {{- end }}
          {{- with $test.certificateSecret }}
          - secret:
              name: {{ . }}
              items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
          {{- end }}
  {{- end }}
