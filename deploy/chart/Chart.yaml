apiVersion: v2
name: holdfast
description: Interface IPs, floating IPs and highly available egress IPs. For the last two, set agent.egressGateway=true.
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.31.0-0"
annotations:
  # The default of image.repository. It must match `image` in values.yaml.
  defaultRepository: docker.io/library/holdfast
