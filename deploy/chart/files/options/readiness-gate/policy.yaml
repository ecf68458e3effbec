# `cargo xtask generate` copies this from deploy/options/readiness-gate/policy.yaml.
# Gives each new Pod that asks for a floating IP the readiness gate.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: readiness-gate.holdfast.dev
spec:
  # An error admits the Pod as it is.
  failurePolicy: Ignore
  # A webhook may add the annotation.
  reinvocationPolicy: IfNeeded
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
  matchConditions:
    - name: asks-for-a-floating-ip
      expression: >-
        object.metadata.?annotations[?'holdfast.dev/floating-ip-pools'].orValue('').split(',').exists(name, name.trim() != '')
        && !object.spec.?hostNetwork.orValue(false)
    - name: lacks-the-gate
      expression: >-
        !object.spec.?readinessGates.orValue([]).exists(gate, gate.conditionType == 'holdfast.dev/floating-ip')
    - name: has-not-opted-out
      expression: object.metadata.?annotations[?'holdfast.dev/readiness-gate'].orValue('') != 'false'
    # These owners may start a Pod's successor first, and stop the Pod when that is ready. If both want one IP, the gate
    # would keep them waiting for each other. The owner's strategy cannot be read here.
    - name: does-not-wait-for-its-predecessor
      expression: >-
        object.metadata.?annotations[?'holdfast.dev/readiness-gate'].orValue('') == 'true'
        || !object.metadata.?ownerReferences.orValue([]).exists(owner,
        owner.kind in ['ReplicaSet', 'ReplicationController', 'CloneSet', 'DaemonSet']
        && object.metadata.?annotations.orValue({}).exists(key,
        key == 'ipam.antrea.io/pod-ips'
        || ((owner.kind == 'DaemonSet' || key in ['holdfast.dev/identity', 'holdfast.dev/identity-labels'])
        && object.metadata.annotations[?'holdfast.dev/when-deleted'].orValue('release').trim() != 'release')))
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          has(object.spec.readinessGates)
          ? [JSONPatch{op: 'add', path: '/spec/readinessGates/-', value: {'conditionType': 'holdfast.dev/floating-ip'}}]
          : [JSONPatch{op: 'add', path: '/spec/readinessGates', value: [{'conditionType': 'holdfast.dev/floating-ip'}]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: readiness-gate.holdfast.dev
spec:
  policyName: readiness-gate.holdfast.dev
