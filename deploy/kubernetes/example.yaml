# Example: an application that uses the daemons through their Service. Two replicas elect a leader,
# and the leader watches some keys. Replace `application` with your own.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: example
  labels: &labels
    app.kubernetes.io/name: example
spec:
  replicas: 2
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels:
        app.kubernetes.io/name: example
        # network.yaml allows pods with this label to reach the daemons.
        majorityd-client: "true"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsUser: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: application
          image: majorityd
          args: [lock, example/leader, --wait, 24h, --, /usr/local/bin/majorityd, kv, watch, --prefix, example/]
          env:
            - name: MAJORITYD_ENDPOINT
              value: https://majorityd:7480
            - name: MAJORITYD_TLS_CA
              value: /etc/majorityd-client/ca.crt
            - name: MAJORITYD_TOKEN_FILE
              value: /etc/majorityd-client/token
          volumeMounts:
            - name: credentials
              mountPath: /etc/majorityd-client
              readOnly: true
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      volumes:
        - name: credentials
          projected:
            sources:
              - secret:
                  name: majorityd-tls
                  # Only the CA certificate, not the daemons' private key.
                  items: [{key: ca.crt, path: ca.crt}]
              # Its token needs `read` and `use` on locks and keys with the prefix example/.
              - secret:
                  name: example-token
