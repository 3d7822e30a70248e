# tests/deploy/check-manifests checks that this gives the same daemons as the chart's value tls.secret.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: majorityd
  namespace: majorityd
spec:
  template:
    spec:
      containers:
        - name: majorityd
          env:
            - name: MAJORITYD__GRPC__ALLOW_PLAINTEXT
              value: "false"
            - name: MAJORITYD__GRPC__TLS__CERT_FILE
              value: /etc/majorityd-tls/tls.crt
            - name: MAJORITYD__GRPC__TLS__KEY_FILE
              value: /etc/majorityd-tls/tls.key
            # For commands run inside the container.
            - name: MAJORITYD_ENDPOINT
              value: https://localhost:7480
            - name: MAJORITYD_TLS_CA
              value: /etc/majorityd-tls/ca.crt
          # Kubernetes probes can't use gRPC with TLS, so they use the HTTP port.
          livenessProbe:
            grpc: null
            httpGet:
              path: /livez
              port: operators
          readinessProbe:
            grpc: null
            httpGet:
              path: /readiness
              port: operators
          volumeMounts:
            - name: tls
              mountPath: /etc/majorityd-tls
              readOnly: true
      volumes:
        - name: tls
          secret:
            secretName: majorityd-tls
            defaultMode: 0440
