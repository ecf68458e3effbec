apiVersion: v2
name: holdfast
description: Static IPs for StatefulSet Pods and highly available egress IPs
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.31.0-0"
annotations:
  # The default of image.repository. It must match `image` in values.yaml.
  defaultRepository: docker.io/library/holdfast
