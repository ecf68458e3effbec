# The mistakes whose symptoms the troubleshooting page shows.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
# The default ServiceAccount of a new Namespace comes too late for the Pod below.
apiVersion: v1
kind: ServiceAccount
metadata: {name: cart, namespace: shop}
---
apiVersion: crd.antrea.io/v1beta1
kind: IPPool
metadata: {name: small}
spec:
  ipRanges: [{start: 10.88.140.10, end: 10.88.140.12}]    # too few for the StatefulSet
  subnetInfo: {gateway: 10.88.0.1, prefixLength: 16}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web, namespace: shop}
spec:
  replicas: 5
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations: {ipam.antrea.io/ippools: small}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: "busybox:1.37", command: [sleep, infinity]}]
---
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata: {name: edge}
spec:
  ipRanges: [{start: 10.88.203.10, end: 10.88.203.19}]
  nodeSelector: {matchLabels: {role: edge}}    # no Node has this label
---
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata: {name: cart}
spec:
  appliedTo: {podSelector: {matchLabels: {app: crat}}}    # a typo
  externalIPPool: edge
---
apiVersion: v1
kind: Pod
metadata: {name: cart, namespace: shop, labels: {app: cart}}
spec:
  serviceAccountName: cart
  terminationGracePeriodSeconds: 1
  containers: [{name: cart, image: "busybox:1.37", command: [sleep, infinity]}]
