# These are like the Services in deploy/agent/replica-services.yaml.
apiVersion: v1
kind: Service
metadata:
  name: replica-3
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast
    statefulset.kubernetes.io/pod-name: holdfast-3
  ports:
    - name: grpc
      port: 7601
      targetPort: grpc
---
apiVersion: v1
kind: Service
metadata:
  name: replica-4
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast
    statefulset.kubernetes.io/pod-name: holdfast-4
  ports:
    - name: grpc
      port: 7601
      targetPort: grpc
