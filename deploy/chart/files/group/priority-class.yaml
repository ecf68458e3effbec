# `cargo xtask generate` copies this from deploy/group/priority-class.yaml.
# Without a quorum, new Pods get no IPs. The replicas therefore preempt other Pods, and only system Pods preempt them.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: holdfast
description: The replicas of Holdfast
value: 1000000000
