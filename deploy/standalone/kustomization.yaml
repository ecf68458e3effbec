# The group in mode `standalone`. Apply deploy or deploy/agent, which give it a Namespace.
# It is a directory of its own, because kustomize does not let deploy/agent build on its parent.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - rbac.yaml
  - ../group
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: holdfast
      spec:
        template:
          spec:
            containers:
              - name: holdfast
                env:
                  - name: HOLDFAST_KUBERNETES
                    value: standalone
