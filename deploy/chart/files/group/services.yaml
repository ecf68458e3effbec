# `cargo xtask generate` copies this from deploy/group/services.yaml.
# The headless Service gives the replicas stable DNS names. They must reach each other before they can be ready.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast
  ports:
    - name: grpc
      port: 7601
      targetPort: grpc
    - name: metrics
      port: 7680
      targetPort: metrics
---
# The client Service. Any ready replica accepts any request.
apiVersion: v1
kind: Service
metadata:
  name: holdfast
spec:
  selector:
    app.kubernetes.io/name: holdfast
  ports:
    - name: grpc
      port: 7601
      targetPort: grpc
