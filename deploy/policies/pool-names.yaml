# In a Namespace with the annotation holdfast.dev/allowed-pools, StatefulSets and Pods may only name those pools.
# An object that already names another pool can still be updated in other ways.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: pool-names.holdfast.dev
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [apps]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [statefulsets]
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [pods]
  matchConditions:
    # These Pods' template was already validated. Anyone can set an owner reference, so the user is checked too.
    # Without --use-service-account-credentials, all controllers run as the second user.
    - name: not-by-the-statefulset-controller
      expression: >-
        !(request.userInfo.username in
        ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager'] &&
        object.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'StatefulSet'))
  variables:
    # This cannot be a match condition, because those have no access to the Namespace object.
    - name: limit
      expression: namespaceObject.metadata.?annotations[?'holdfast.dev/allowed-pools'].orValue('*')
    - name: allowed
      expression: variables.limit.split(',').map(name, name.trim())
    # dyn() lets the API server's type check accept a field that only one of the two kinds has.
    - name: named
      expression: >-
        (request.kind.kind == 'Pod' ? dyn(object) : dyn(object).spec.template)
        .?metadata.?annotations[?'ipam.antrea.io/ippools'].orValue('')
    - name: before
      expression: >-
        oldObject == null ? '' :
        (request.kind.kind == 'Pod' ? dyn(oldObject) : dyn(oldObject).spec.template)
        .?metadata.?annotations[?'ipam.antrea.io/ippools'].orValue('')
    - name: others
      expression: >-
        variables.named.split(',').map(name, name.trim()).filter(name, name != '' && !(name in variables.allowed))
    - name: floatingNamed
      expression: >-
        (request.kind.kind == 'Pod' ? dyn(object) : dyn(object).spec.template)
        .?metadata.?annotations[?'holdfast.dev/floating-ip-pools'].orValue('')
    - name: floatingBefore
      expression: >-
        oldObject == null ? '' :
        (request.kind.kind == 'Pod' ? dyn(oldObject) : dyn(oldObject).spec.template)
        .?metadata.?annotations[?'holdfast.dev/floating-ip-pools'].orValue('')
    - name: floatingOthers
      expression: >-
        variables.floatingNamed.split(',').map(name, name.trim()).filter(name, name != '' && !(name in variables.allowed))
  validations:
    - expression: >-
        variables.limit == '*' || variables.others.size() == 0 ||
        variables.named == variables.before
      messageExpression: >-
        'ipam.antrea.io/ippools names ' + variables.others.join(', ') + '; Namespace ' + namespaceObject.metadata.name
        + ' may name: ' + variables.allowed.join(', ')
      reason: Forbidden
    - expression: >-
        variables.limit == '*' || variables.floatingOthers.size() == 0 ||
        variables.floatingNamed == variables.floatingBefore
      messageExpression: >-
        'holdfast.dev/floating-ip-pools names ' + variables.floatingOthers.join(', ') + '; Namespace ' + namespaceObject.metadata.name
        + ' may name: ' + variables.allowed.join(', ')
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: pool-names.holdfast.dev
spec:
  policyName: pool-names.holdfast.dev
  validationActions: [Deny]
