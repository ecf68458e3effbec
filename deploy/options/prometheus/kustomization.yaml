# A ServiceMonitor and a PrometheusRule. Requires the Prometheus Operator.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/name: holdfast
resources:
  - monitor.yaml
  - alerts.yaml
replacements:
  - source:
      kind: StatefulSet
      name: holdfast
      fieldPath: metadata.namespace
    targets:
      - select:
          group: monitoring.coreos.com
        fieldPaths:
          - metadata.namespace
        options:
          create: true
