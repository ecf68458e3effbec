# `cargo xtask generate` copies this from deploy/group/self-repair.yaml.
# Lets the leader give a replica another volume after its Node was deleted: see docs/operations/members.md#self-repair.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-self-repair
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-holdfast-0, data-holdfast-1, data-holdfast-2, data-holdfast-3, data-holdfast-4]
    verbs: [get, delete]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [holdfast-0, holdfast-1, holdfast-2, holdfast-3, holdfast-4]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-self-repair
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-self-repair
subjects:
  - kind: ServiceAccount
    name: holdfast
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-self-repair
rules:
  # A provisioner chooses the volumes' names, so the policy below limits the writes. With local storage, the chart
  # also grants `create`. No volume is ever deleted.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, patch]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-self-repair
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-self-repair
subjects:
  - kind: ServiceAccount
    name: holdfast
---
# The replicas may retain and label their own volumes, and let their next PVC bind to them. They may create volumes for
# their own PVCs in the directory of the chart's local storage. Any other path would give them the Node's files.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: self-repair.holdfast.dev
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [persistentvolumes]
  matchConditions:
    # Matches the ServiceAccount in any namespace.
    - name: is-a-replica
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:holdfast$')
  variables:
    # The chart sets storage.local.path here. No volume has an empty path.
    - name: localPath
      expression: "''"
    - name: ownNamespace
      expression: request.userInfo.username.split(':')[2]
    - name: now
      expression: dyn(object.spec)
    - name: before
      expression: dyn(oldObject.spec)
    - name: labels
      expression: object.metadata.?labels.orValue({})
    - name: labelsBefore
      expression: oldObject.metadata.?labels.orValue({})
  validations:
    - expression: >-
        has(object.spec.claimRef) && variables.now.claimRef['namespace'] == variables.ownNamespace
        && object.spec.claimRef.name.matches('^data-holdfast-[0-9]+$')
        && object.spec.persistentVolumeReclaimPolicy == 'Retain'
      message: the replicas of Holdfast write only retained volumes of their own PVCs
    - expression: >-
        request.operation != 'CREATE' || (
        object.metadata.name.startsWith(variables.ownNamespace + '-' + object.spec.claimRef.name + '-')
        && (has(object.spec.hostPath) ? object.spec.hostPath.path : object.spec.local.path) == variables.localPath
        && !has(object.spec.mountOptions) && !has(object.metadata.annotations))
      message: the replicas of Holdfast create volumes only in the directory of their local storage
    - expression: >-
        request.operation != 'UPDATE' || (
        variables.now.all(field, field in ['persistentVolumeReclaimPolicy', 'claimRef']
        || (field in variables.before && variables.now[field] == variables.before[field]))
        && variables.before.all(field, field in variables.now)
        && variables.now.claimRef.all(field, variables.now.claimRef[field] == variables.before.claimRef[field])
        && variables.labels.all(key, key == 'holdfast.dev/self-repair'
        || (key in variables.labelsBefore && variables.labels[key] == variables.labelsBefore[key]))
        && variables.labelsBefore.all(key, key == 'holdfast.dev/self-repair' || key in variables.labels)
        && object.metadata.?annotations == oldObject.metadata.?annotations
        && object.metadata.?finalizers == oldObject.metadata.?finalizers
        && object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences)
      message: the replicas of Holdfast only retain, label or unbind a volume
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: self-repair.holdfast.dev
spec:
  policyName: self-repair.holdfast.dev
  validationActions: [Deny]
