# `cargo xtask generate` copies this from deploy/agent/replica-services.yaml.
# Each replica has a ClusterIP, which the kubelet passes to containers as REPLICA_N_SERVICE_HOST.
# Replicas and agents cannot use cluster DNS, because the DNS Pods depend on them for their IPs.
apiVersion: v1
kind: Service
metadata:
  name: replica-0
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast
    statefulset.kubernetes.io/pod-name: holdfast-0
  ports:
    - name: grpc
      port: 7601
      targetPort: grpc
---
apiVersion: v1
kind: Service
metadata:
  name: replica-1
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast
    statefulset.kubernetes.io/pod-name: holdfast-1
  ports:
    - name: grpc
      port: 7601
      targetPort: grpc
---
apiVersion: v1
kind: Service
metadata:
  name: replica-2
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast
    statefulset.kubernetes.io/pod-name: holdfast-2
  ports:
    - name: grpc
      port: 7601
      targetPort: grpc
