# Generated from deploy/helm/majorityd.
# Inside the Kubernetes cluster, clients find the daemons at majorityd:7480. This name has one
# address, and Kubernetes chooses a daemon for each connection.
apiVersion: v1
kind: Service
metadata:
  name: majorityd
  labels: &labels
    app.kubernetes.io/name: majorityd
spec:
  selector: *labels
  ports:
    - name: grpc
      port: 7480
      targetPort: grpc
      appProtocol: https
---
# The name majorityd-headless has the address of each daemon that is ready. Use it for an immediate
# failover: when a daemon fails, gRPC libraries connect to another address of the same name.
apiVersion: v1
kind: Service
metadata:
  name: majorityd-headless
  labels: &labels
    app.kubernetes.io/name: majorityd
spec:
  clusterIP: None
  selector: *labels
  ports:
    - name: grpc
      port: 7480
      targetPort: grpc
      appProtocol: https
---
# Prometheus finds each daemon here, also one that is not ready.
apiVersion: v1
kind: Service
metadata:
  name: majorityd-metrics
  labels:
    app.kubernetes.io/name: majorityd
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: majorityd
  ports:
    - name: operators
      port: 7481
      targetPort: operators
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: majorityd
  labels: &labels
    app.kubernetes.io/name: majorityd
spec:
  # Daemons are stateless. Run as many as the load needs, but at least two, so that one may fail.
  replicas: 2
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels:
        app.kubernetes.io/name: majorityd
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: *labels
      # Longer than preStop, grpc.shutdown_grace and healing.linger_max together.
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: majorityd
          image: majorityd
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
            - name: MAJORITYD_CONFIG
              value: /etc/majorityd/majorityd.toml
            - name: MAJORITYD__NODES__PASSWORD_FILE
              value: /etc/majorityd/password
            - name: MAJORITYD__ACCESS__FILE
              value: /etc/majorityd/access.toml
            - name: MAJORITYD_DEFAULT_LINGER_MAX
              value: 0s
          ports:
            - name: grpc
              containerPort: 7480
            - name: operators
              containerPort: 7481
          # A daemon is alive if it answers, even without a quorum. Restarting it would not bring
          # servers back.
          livenessProbe:
            httpGet:
              path: /livez
              port: operators
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # A daemon is unready only if another one could do better. So clients still reach a daemon
          # without a quorum and hear NO_QUORUM, and they can free the memory of full servers.
          readinessProbe:
            httpGet:
              path: /readiness
              port: operators
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # Kubernetes may send new clients here until all nodes know that this pod is stopping.
            preStop:
              sleep:
                seconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 250m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: tls
              mountPath: /etc/majorityd-tls
              readOnly: true
            - name: settings
              mountPath: /etc/majorityd
              readOnly: true
      volumes:
        - name: tls
          secret:
            secretName: majorityd-tls
            defaultMode: 0440
        - name: settings
          projected:
            sources:
              - configMap:
                  name: majorityd
              - secret:
                  name: majorityd-password
                  items:
                    - key: token
                      path: password
              - secret:
                  name: majorityd-access
                  items:
                    - key: access.toml
                      path: access.toml
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: majorityd
  labels: &labels
    app.kubernetes.io/name: majorityd
spec:
  maxUnavailable: 1
  # A daemon that is not ready serves no client, so it may always be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: *labels
