# The controller, and an agent on every Node: kubectl apply --server-side -k deploy/agent
# Apply deploy/crds first. The agents wait until you create the ConfigMap holdfast-networks: see docs/cni-ipam.md.
# Nothing here depends on the Pod network or cluster DNS.
# To use another namespace, change it here and nowhere else.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holdfast
labels:
  - pairs:
      app.kubernetes.io/name: holdfast
resources:
  - ../standalone
  - replica-services.yaml
  - daemonset.yaml
patches:
  - path: roles.yaml
  - path: host-network.yaml
    target:
      kind: StatefulSet|Job
  # In the host network, a port-forward reaches every loopback port of the Node. options/viewer-port-forward undoes this.
  - target:
      kind: Role
      name: holdfast-viewer
    patch: |-
      - {op: test, path: /rules/3/resources, value: [pods/portforward]}
      - {op: remove, path: /rules/3}
  # Only this Pod Security level allows hostNetwork and hostPath volumes.
  - patch: |-
      apiVersion: v1
      kind: Namespace
      metadata:
        name: holdfast
        labels:
          pod-security.kubernetes.io/enforce: privileged
          pod-security.kubernetes.io/audit: privileged
          pod-security.kubernetes.io/warn: privileged
  # Service links also set HOLDFAST_PORT, HOLDFAST_SERVICE_HOST and the like, so no option may have such a name.
  # HOLDFAST_RESOLVE comes last, because a variable can only reference earlier ones.
  - target:
      kind: StatefulSet
    patch: |-
      - op: replace
        path: /spec/template/spec/enableServiceLinks
        value: true
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value:
          name: HOLDFAST_RESOLVE
          value: replaced
replacements:
  # The replicas resolve each other the same way as the agents do.
  - source:
      kind: DaemonSet
      name: holdfast-agent
      fieldPath: spec.template.spec.containers.0.env.[name=HOLDFAST_RESOLVE].value
    targets:
      - select:
          kind: StatefulSet
          name: holdfast
        fieldPaths:
          - spec.template.spec.containers.0.env.[name=HOLDFAST_RESOLVE].value
  # The CronJob runs the same Pod as the Job.
  - source:
      kind: Job
      name: holdfast-certs
      fieldPath: spec.template
    targets:
      - select:
          kind: CronJob
          name: holdfast-certs
        fieldPaths:
          - spec.jobTemplate.spec.template
  # The agents' ServiceAccount user name contains the namespace.
  - source:
      kind: ServiceAccount
      name: holdfast-agent
      fieldPath: metadata.namespace
    targets:
      - select:
          kind: ConfigMap
          name: holdfast-roles
        fieldPaths:
          - data.[roles.yaml]
        options:
          delimiter: ":"
          index: 4
