# `cargo xtask generate` copies this from deploy/options/prometheus/monitor.yaml.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: holdfast
spec:
  # Only the headless Services of the replicas and agents expose the metrics port. They include unready Pods.
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast
  endpoints:
    - port: metrics
