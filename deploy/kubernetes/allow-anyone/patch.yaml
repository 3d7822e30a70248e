apiVersion: apps/v1
kind: Deployment
metadata:
  name: majorityd
spec:
  template:
    spec:
      containers:
        - name: majorityd
          env:
            - {name: MAJORITYD__ACCESS__ALLOW_ANYONE, value: "true"}
            - {name: MAJORITYD__ACCESS__FILE, $patch: delete}
            - {name: MAJORITYD__GRPC__ALLOW_PLAINTEXT, $patch: delete}
            - {name: MAJORITYD__GRPC__TLS__CERT_FILE, $patch: delete}
            - {name: MAJORITYD__GRPC__TLS__KEY_FILE, $patch: delete}
            - {name: MAJORITYD_ENDPOINT, $patch: delete}
            - {name: MAJORITYD_TLS_CA, $patch: delete}
          volumeMounts:
            - {mountPath: /etc/majorityd-tls, $patch: delete}
      volumes:
        - {name: tls, $patch: delete}
        - name: settings
          projected:
            sources:
              - configMap:
                  name: majorityd
              - secret:
                  name: majorityd-password
                  items: [{key: token, path: password}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: example
spec:
  template:
    spec:
      containers:
        - name: application
          env:
            - {name: MAJORITYD_ENDPOINT, value: "http://majorityd:7480"}
            - {name: MAJORITYD_TLS_CA, $patch: delete}
            - {name: MAJORITYD_TOKEN_FILE, $patch: delete}
          volumeMounts:
            - {mountPath: /etc/majorityd-client, $patch: delete}
      volumes:
        - {name: credentials, $patch: delete}
---
apiVersion: v1
kind: Service
metadata:
  name: majorityd
spec:
  ports:
    - {port: 7480, appProtocol: kubernetes.io/h2c}
---
apiVersion: v1
kind: Service
metadata:
  name: majorityd-headless
spec:
  ports:
    - {port: 7480, appProtocol: kubernetes.io/h2c}
