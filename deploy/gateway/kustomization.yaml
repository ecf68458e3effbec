# The Egress gateway alongside a CNI that has its own IPAM: kubectl apply --server-side -k deploy/gateway
# Apply deploy/crds first. The agents install no CNI plugin or network: see docs/egress-gateway.md.
# To use another namespace, change it in deploy/agent.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../agent
components:
  - ../options/egress-gateway
patches:
  # emptyDir volumes replace the CNI directories, so the agents cannot change those and --uninstall still works.
  - target:
      kind: DaemonSet
      name: holdfast-agent
    patch: |-
      - {op: replace, path: /spec/template/spec/containers/0/args, value: [agent]}
      - {op: replace, path: /spec/template/spec/containers/0/securityContext/capabilities/add, value: [NET_ADMIN, NET_RAW]}
      - {op: test, path: /spec/template/spec/containers/0/env/6/name, value: HOLDFAST_NETWORKS}
      - {op: remove, path: /spec/template/spec/containers/0/env/6}
      - {op: replace, path: /spec/template/spec/volumes/1, value: {name: networks, emptyDir: {}}}
      - {op: replace, path: /spec/template/spec/volumes/4, value: {name: cni-bin, emptyDir: {}}}
      - {op: replace, path: /spec/template/spec/volumes/5, value: {name: cni-conf, emptyDir: {}}}
