# Pod Security Admission enforces the `restricted` level in this namespace.
# Deleting it deletes the volumes with the ledger, so Argo CD, Flux and the uninstall in docs/install.md keep it.
apiVersion: v1
kind: Namespace
metadata:
  name: holdfast
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    holdfast.dev/keep: "true"
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/audit: restricted
    pod-security.kubernetes.io/warn: restricted
