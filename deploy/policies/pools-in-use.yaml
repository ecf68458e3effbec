# Rejects deleting a pool that has allocated IPs, unless its annotation holdfast.dev/delete-in-use is "true".
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: pools-in-use.holdfast.dev
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [crd.antrea.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [ippools, externalippools]
  variables:
    - name: used
      expression: oldObject.?status.?usage.?used.orValue(0)
    - name: meant
      expression: oldObject.metadata.?annotations[?'holdfast.dev/delete-in-use'].orValue('')
  validations:
    - expression: variables.used == 0 || variables.meant == 'true'
      messageExpression: >-
        string(variables.used) + ' of its addresses are used. To delete it all the same, set its annotation
        holdfast.dev/delete-in-use to "true".'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: pools-in-use.holdfast.dev
spec:
  policyName: pools-in-use.holdfast.dev
  validationActions: [Deny]
