# The base of every mode: the replicas, their certificates, and their network and disruption policies.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - namespace.yaml
  - account.yaml
  - people.yaml
  - services.yaml
  - network-policy.yaml
  - disruption-budget.yaml
  - priority-class.yaml
  - roles.yaml
  - self-repair.yaml
  - certificates.yaml
  - statefulset.yaml
replacements:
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
