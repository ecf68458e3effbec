# Dual stack: each of the three ordinals has an IPv4 and an IPv6 address, and both blocks are contiguous. The template's
# list of pools replaces that of the Namespace.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  namespace: shop
  name: postgres
  annotations:
    # After a scale-down, an ordinal keeps its IP for a day. By default it keeps it until the StatefulSet is deleted.
    holdfast.dev/when-scaled: 1d
    # After deletion, the IPs are retained for an hour. By default they are released with the Pods.
    holdfast.dev/when-deleted: 1h
spec:
  replicas: 3
  serviceName: postgres
  selector:
    matchLabels: {app: postgres}
  template:
    metadata:
      labels: {app: postgres}
      annotations:
        ipam.antrea.io/ippools: pods-v4,pods-v6
    spec:
      containers:
        - name: postgres
          image: registry.k8s.io/pause:3.10
---
# Headroom: the two IPs after the block go to others only if no other IP is free, so the block can grow to `replicas:
# 6`. Try it. The pools come from the Namespace.
#
# Put Holdfast's own annotations on the StatefulSet. Changing them in the template would restart every Pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  namespace: shop
  name: kafka
  annotations:
    holdfast.dev/headroom: "2"
spec:
  replicas: 4
  # The Pods are kafka-1 to kafka-4.
  ordinals:
    start: 1
  serviceName: kafka
  selector:
    matchLabels: {app: kafka}
  template:
    metadata:
      labels: {app: kafka}
    spec:
      containers:
        - name: kafka
          image: registry.k8s.io/pause:3.10
---
# This StatefulSet stays Pending: it requires a block of twelve IPs, but the pool's two ranges have eight each. It gets
# its block once one fits: extend a range, or set `replicas: 8`. With `contiguous: preferred` it gets scattered IPs
# instead.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  namespace: cache
  name: redis
  annotations:
    holdfast.dev/contiguous: required
spec:
  replicas: 12
  serviceName: redis
  selector:
    matchLabels: {app: redis}
  template:
    metadata:
      labels: {app: redis}
      annotations:
        ipam.antrea.io/ippools: cache-v4
    spec:
      containers:
        - name: redis
          image: registry.k8s.io/pause:3.10
