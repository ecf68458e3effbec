# The manifest of docs/cni-ipam.md#example. It needs example-pools.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db}
      annotations: {ipam.antrea.io/ippools: lan}    # a static IP for each Pod
    spec:
      containers: [{name: db, image: "busybox:1.37", command: [sleep, infinity]}]
---
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata: {name: db}
spec:
  appliedTo:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}}
    podSelector: {matchLabels: {app: db}}
  externalIPPool: lan                               # one egress IP for all of them
