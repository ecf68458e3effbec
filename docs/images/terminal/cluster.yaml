# The cluster in terminal.svg: two Nodes, a StatefulSet whose three Pods have floating IPs, and an Egress.
# `cargo xtask screenshot` runs `holdfast dev` on a copy of this directory.
apiVersion: v1
kind: Node
metadata: {name: node-2, labels: {kubernetes.io/os: linux}}
status: {conditions: [{type: Ready, status: "True"}]}
---
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata: {name: lan, annotations: {holdfast.dev/floating: "true"}}
spec:
  ipRanges: [{start: 10.88.200.10, end: 10.88.200.19}]
  nodeSelector: {}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db}
      annotations: {holdfast.dev/floating-ip-pools: lan}
    spec:
      containers: [{name: db, image: "busybox:1.37"}]
---
apiVersion: v1
kind: Pod
metadata:
  name: db-0
  labels: {app: db}
  annotations: {holdfast.dev/floating-ip-pools: lan}
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: default/db, controller: true}]
spec: {nodeName: node-1, containers: [{name: db, image: "busybox:1.37"}]}
status: {phase: Running}
---
apiVersion: v1
kind: Pod
metadata:
  name: db-1
  labels: {app: db}
  annotations: {holdfast.dev/floating-ip-pools: lan}
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: default/db, controller: true}]
spec: {nodeName: node-2, containers: [{name: db, image: "busybox:1.37"}]}
status: {phase: Running}
---
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata: {name: web}
spec:
  appliedTo:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}}
    podSelector: {matchLabels: {app: web}}
  externalIPPool: lan
  egressIP: 10.88.200.19
