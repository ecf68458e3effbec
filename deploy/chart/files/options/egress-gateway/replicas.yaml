# `cargo xtask generate` copies this from deploy/options/egress-gateway/replicas.yaml.
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: HOLDFAST_EGRESS_GATEWAY
    value: "on"
