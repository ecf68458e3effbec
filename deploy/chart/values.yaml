# `standalone`, or `antrea` beside Antrea's own allocator: docs/kubernetes.md, docs/antrea.md
mode: standalone
# 1, 3 or 5. It counts when the group is formed.
replicas: 3
image: holdfast:0.1.0
# The size of each replica's volume, and its class. Without a class, the cluster's default is used.
storage: 4Gi
storageClass: ""
# Who may do what, as in deploy/group/roles.yaml. These replace what is there, but the agents keep their role.
roles: {}
# More options of `holdfast serve`, by their variables, such as HOLDFAST_NODE_GRACE: 30s
options: {}
# These replace the resources of the replicas' container.
resources: {}
# Fields of the spec of every Pod, such as nodeSelector and tolerations. The agents take only imagePullSecrets.
pod: {}
# cert-manager makes the certificates, in place of a Job.
certManager: false
# Metrics and alerts for the Prometheus Operator
prometheus: false
# The replicas and the Job run in the network of their Node, even if it is not ready, and need no DNS.
# Set this if the agents serve the default network of Pods. Agents for second networks do not need it.
hostNetwork: false
agent:
  # An agent runs on every Node. It needs the mode `standalone`.
  enabled: false
  # The agents install holdfast-ipam and the networks, which give Pods their addresses: docs/pods.md
  ipam: true
  # The agents carry Egress addresses: docs/egress.md. Beside a CNI with its own IPAM, turn `ipam` off.
  egressGateway: false
  # More options of `holdfast agent`, by their variables, such as HOLDFAST_UNKNOWN_PODS: drop
  options: {}
  # The files of the ConfigMap holdfast-networks by name, each as text or as an object.
  # Without any, the agents wait until you create that ConfigMap.
  networks: {}
  # The directories of a Node in which the container runtime looks for CNI plugins and their configuration
  cniBinDir: /opt/cni/bin
  cniConfDir: /etc/cni/net.d
  # Fields of the spec of the agents' Pods, such as nodeSelector
  pod: {}
