# `cargo xtask generate` copies this from deploy/group/certificates.yaml.
# `holdfast certs` creates and renews the TLS Secrets that the replicas mount.
# The CA's key is in the Secret holdfast-ca, which no replica can read.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-certs
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-certs
rules:
  # Secrets are created by server-side apply, so that the create permission can be limited to these names.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - holdfast-ca
      - holdfast-replicas
      - holdfast-admin
      - holdfast-operator
      - holdfast-viewer
      - holdfast-cluster-token
    verbs: [get, create, patch]
  # The CA bundle, for clients that authenticate with a token.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-ca.crt]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-certs
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-certs
subjects:
  - kind: ServiceAccount
    name: holdfast-certs
---
apiVersion: batch/v1
kind: Job
metadata:
  name: holdfast-certs
spec:
  # A Job's Pod template is immutable. Deleting the finished Job lets a newer version be applied.
  ttlSecondsAfterFinished: 0
  # The replicas cannot start until it succeeds, so it retries for hours.
  backoffLimit: 100
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast-certs
    spec:
      serviceAccountName: holdfast-certs
      # Service links would set HOLDFAST_... variables, which holdfast reads as options.
      enableServiceLinks: false
      restartPolicy: OnFailure
      # This Pod reads the CA's key, so it runs only on a Node that is trusted with a replica's key anyway.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfast
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: certs
          image: holdfast:0.8.0
          args:
            - certs
            - --secrets=$(POD_NAMESPACE)
            # One certificate covers any number of replicas, and the client Service.
            - --replica=replicas=*.holdfast-peers.$(POD_NAMESPACE).svc,holdfast.$(POD_NAMESPACE).svc
            # The Roles in people.yaml control who can read these.
            - --user=admin=holdfast:admins
            - --user=operator=holdfast:operators
            - --user=viewer=holdfast:viewers
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: holdfast-certs
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 10
      # A Job that never ends, such as one whose Pod stays Pending, would block all later renewals.
      activeDeadlineSeconds: 3600
      # kustomization.yaml copies the Job's Pod template here.
      template: {}
