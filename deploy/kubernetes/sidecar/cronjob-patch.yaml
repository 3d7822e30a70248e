# Generated from deploy/helm/majorityd.
kind: Any
metadata:
  name: any
spec:
  jobTemplate:
    spec:
      template:
        metadata:
          labels:
            majorityd-sidecar: "true"
        spec:
          initContainers:
            - name: majorityd
              image: majorityd
              imagePullPolicy: IfNotPresent
              # A native sidecar starts before the application, stops after it, and lets a Job finish.
              restartPolicy: Always
              env:
                - name: MAJORITYD_CONFIG
                  value: /etc/majorityd/majorityd.toml
                - name: MAJORITYD__NODES__PASSWORD_FILE
                  value: /etc/majorityd/password
                - name: MAJORITYD_ENDPOINT
                  value: unix:///run/majorityd/majorityd.sock
                # Otherwise the daemon's threads, and so its memory, grow with the cores of the host.
                - name: TOKIO_WORKER_THREADS
                  value: "1"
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
                limits:
                  memory: 256Mi
                requests:
                  cpu: 50m
                  memory: 32Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
                runAsGroup: 65532
                runAsNonRoot: true
                runAsUser: 65532
                seccompProfile:
                  type: RuntimeDefault
              volumeMounts:
                - name: majorityd-socket
                  mountPath: /run/majorityd
                - name: majorityd-settings
                  mountPath: /etc/majorityd
                  readOnly: true
          volumes:
            - name: majorityd-socket
              # The cluster autoscaler does not remove a host that has an emptyDir on its disk.
              emptyDir:
                medium: Memory
            # It has the password of the servers. Mount it in no other container.
            - name: majorityd-settings
              projected:
                sources:
                  - configMap:
                      name: majorityd-sidecar
                  - secret:
                      name: majorityd-password
                      items:
                        - key: token
                          path: password
