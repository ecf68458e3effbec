# A StatefulSet that names the pool `pods`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: probe
spec:
  replicas: 0
  serviceName: none
  selector:
    matchLabels: {set: probe}
  template:
    metadata:
      labels: {set: probe}
      annotations: {ipam.antrea.io/ippools: pods}
    spec:
      containers:
        - name: only
          image: none
