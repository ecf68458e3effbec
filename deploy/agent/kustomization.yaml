# Three replicas, and an agent on every Node: kubectl apply --server-side -k deploy/agent
# Apply deploy/crds first. The agents wait for the ConfigMap holdfast-networks, which you create: docs/pods.md.
# Nothing here needs a network for Pods or the cluster's DNS.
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
  # No other level allows the network and the directories of a Node.
  - patch: |-
      apiVersion: v1
      kind: Namespace
      metadata:
        name: holdfast
        labels:
          pod-security.kubernetes.io/enforce: privileged
          pod-security.kubernetes.io/audit: privileged
          pod-security.kubernetes.io/warn: privileged
  # The links also set HOLDFAST_PORT, HOLDFAST_SERVICE_HOST and the like, so no option may have such a name.
  # HOLDFAST_RESOLVE comes last, because a variable can use only those before it.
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
  # The replicas find each other as the agents find them.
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
  # The name of the agents' user has the Namespace.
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
