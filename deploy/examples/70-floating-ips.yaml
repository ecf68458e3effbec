# A floating IP gives a Pod a static IP without a change of IPAM. The Pod's Node hosts the IP, and translates it to the Pod's own.
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata:
  name: lan
  annotations:
    # Without this, only Egresses can use the pool.
    holdfast.dev/floating: "true"
spec:
  ipRanges:
    - start: 172.18.200.10
      end: 172.18.200.39
  nodeSelector: {}
---
apiVersion: v1
kind: Namespace
metadata:
  name: bank
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  namespace: bank
  name: db
spec:
  replicas: 2
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
      annotations:
        holdfast.dev/floating-ip-pools: lan
    spec:
      readinessGates:
        - conditionType: holdfast.dev/floating-ip
      containers:
        - name: db
          image: registry.k8s.io/pause:3.10
---
apiVersion: v1
kind: Pod
metadata:
  namespace: bank
  name: db-0
  labels: {app: db}
  annotations:
    holdfast.dev/floating-ip-pools: lan
  ownerReferences:
    - {apiVersion: apps/v1, kind: StatefulSet, name: db, uid: bank/db, controller: true}
spec:
  nodeName: worker-1
  containers:
    - name: db
      image: registry.k8s.io/pause:3.10
---
# Change this Pod's `nodeName` while `holdfast dev` runs, and its floating IP follows it.
apiVersion: v1
kind: Pod
metadata:
  namespace: bank
  name: db-1
  labels: {app: db}
  annotations:
    holdfast.dev/floating-ip-pools: lan
  ownerReferences:
    - {apiVersion: apps/v1, kind: StatefulSet, name: db, uid: bank/db, controller: true}
spec:
  nodeName: worker-2
  containers:
    - name: db
      image: registry.k8s.io/pause:3.10
