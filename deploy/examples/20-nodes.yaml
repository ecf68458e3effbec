# Two gateways with their own uplink, and three workers.
#
# A Node without conditions counts as Ready, because no kubelet reports on a manifest.
apiVersion: v1
kind: Node
metadata:
  name: gateway-1
  labels:
    kubernetes.io/os: linux
    example.com/uplink: "yes"
  annotations:
    # This Node hosts at most two egress IPs. Without the annotation, the default-capacity setting applies.
    node.antrea.io/max-egress-ips: "2"
---
apiVersion: v1
kind: Node
metadata:
  name: gateway-2
  labels:
    kubernetes.io/os: linux
    example.com/uplink: "yes"
---
apiVersion: v1
kind: Node
metadata:
  name: worker-1
  labels:
    kubernetes.io/os: linux
---
apiVersion: v1
kind: Node
metadata:
  name: worker-2
  labels:
    kubernetes.io/os: linux
---
# The lab's only Node is down. Change `Unknown` to `True` while `holdfast dev` runs, and the Egress `lab-tests` is
# assigned to it.
apiVersion: v1
kind: Node
metadata:
  name: worker-3
  labels:
    kubernetes.io/os: linux
    example.com/lab: "yes"
status:
  conditions:
    - type: Ready
      status: Unknown
      reason: NodeStatusUnknown
      message: Kubelet stopped posting node status.
