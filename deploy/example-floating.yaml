# The README's example. The range is in the network that Docker usually gives kind.
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata:
  name: lan
  annotations: {holdfast.dev/floating: "true"}
spec:
  ipRanges: [{start: 172.18.200.10, end: 172.18.200.39}]    # unused IPs of the Nodes' LAN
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
      annotations: {holdfast.dev/floating-ip-pools: lan}    # a static IP for each Pod
    spec:
      readinessGates: [{conditionType: holdfast.dev/floating-ip}]    # added for you from Kubernetes 1.36
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: "busybox:1.37", command: [sh, -c, "hostname > index.html; httpd -f"]}]
