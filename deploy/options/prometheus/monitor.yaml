apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: holdfast
spec:
  # Only the headless Services of replicas and agents have this port. They also have the Pods that are not ready.
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast
  endpoints:
    - port: metrics
