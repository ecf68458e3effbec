# Makes the certificate Job a hook of Argo CD, which would otherwise report the finished Job as missing and run it again.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # The Job and the replicas wait for each other, so it runs in their phase. Argo CD must see it finish, and then deletes it.
  - target:
      kind: Job
      name: holdfast-certs
    patch: |-
      apiVersion: batch/v1
      kind: Job
      metadata:
        name: holdfast-certs
        annotations:
          argocd.argoproj.io/hook: Sync
          argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
      spec:
        ttlSecondsAfterFinished: null
