# `standalone`, or `antrea` to run alongside Antrea's IPAM. See docs/install.md and docs/antrea.md.
mode: standalone
# Controller replicas: 1, 3 or 5. Changing this later does not change Raft membership: see docs/operations/members.md.
replicas: 3
# The leader replaces a replica that has lost its data, and moves one whose Node is deleted.
# If false, it gets no rights for that. See docs/operations/members.md#self-repair.
selfRepair: true
# Upgrade even if that ends the Raft quorum. See docs/install.md#change-values.
allowQuorumLoss: false
# NAME:TAG, or a map with any of `repository`, `tag` and `pullPolicy`, as in `--set image.pullPolicy=Never`.
# The pull policy applies to all of the chart's containers. See docs/reference/install.md#customise-the-pods.
image: docker.io/library/holdfast:0.8.0
crds:
  # Install and upgrade Holdfast's CRDs. The chart never changes Antrea's, and never deletes a CRD.
  install: true
# `storage: 4Gi` is short for `storage: {size: 4Gi}`.
storage:
  # Size of each replica's volume. An upgrade keeps the installed size.
  size: 4Gi
  # Use a PersistentVolume on each replica's Node, with no StorageClass. See docs/install.md#storage.
  local:
    enabled: false
    # The kubernetes.io/hostname label of each replica's Node. If empty, the chart picks schedulable Nodes at install.
    nodes: []
    # Must be a dedicated directory: it is given to the Pod's fsGroup.
    path: /var/lib/holdfast
    # The type of new PersistentVolumes: `hostPath` or `local`. Argo CD and `helm template` cannot see existing ones,
    # so with them it must match the type of those.
    volumeType: hostPath
# If empty and storage.local is disabled, the cluster's default StorageClass is used.
storageClass: ""
# Users and groups of each Holdfast role. Replaces deploy/group/roles.yaml, but the agents keep the `node` role.
# See docs/operations/security.md#roles.
roles: {}
# Options of `holdfast serve` as environment variables, such as HOLDFAST_NODE_GRACE: 30s. See docs/reference/options.md.
options: {}
# envFrom of the replicas, such as `- secretRef: {name: archive}` for the AWS_* credentials of a backup archive
envFrom: []
# Further volumes of the replicas, such as an S3 server's CA or a backup archive. See docs/operations/backup-and-restore.md#archive-continuously.
extraVolumes: []
# The mounts of those volumes in the replicas' container
extraVolumeMounts: []
# Resource requests and limits of the replicas and their init container. If set, they replace those in deploy/group/statefulset.yaml.
resources: {}
jobs:
  # Resource requests and limits of the certificate Jobs and the CRD hook. If set, they replace those in deploy/group/certificates.yaml.
  resources: {}
# Labels for the Pods of the replicas and of all Jobs. Keys that a selector uses, such as app.kubernetes.io/name, are refused.
podLabels: {}
# Annotations for the Pods of the replicas and of all Jobs
podAnnotations: {}
# Pod spec fields for the replicas and certificate Jobs, such as nodeSelector. The agents inherit only imagePullSecrets.
pod: {}
# Issue certificates with cert-manager instead of the built-in Job and CronJob.
certManager: false
# Create a ServiceMonitor and a PrometheusRule. Requires the Prometheus Operator.
prometheus: false
# Labels for the ServiceMonitor and the PrometheusRule. kube-prometheus-stack selects `release: ITS-RELEASE-NAME`.
prometheusLabels: {}
# The http(s) URL of your copy of docs/operations/runbooks.md, without a fragment.
# Each alert gets the annotation `runbook_url: URL#alertname`. If empty, alerts have no link.
runbookUrl: ""
# Run the replicas and certificate Jobs in the host network, so that they need no Pod network, DNS or Ready Node.
# Implied by agents with IPAM, unless they install no network (agent.manageNetworks alone) and the storage is not local.
hostNetwork: false
# Let the Role holdfast-viewer port-forward even if the replicas use the host network, where that reaches every loopback port
# of their Nodes. See docs/operations/security.md#replicas-in-the-host-network.
viewerPortForward: false
agent:
  # Run the agent DaemonSet, which egressGateway also does. Requires mode=standalone.
  enabled: false
  # With `enabled: true`: install the holdfast-ipam CNI plugin and the network configurations on each Node. See docs/cni-ipam.md.
  ipam: true
  # Host floating IPs and egress IPs. Alone, it runs agents beside your own CNI, without holdfast-ipam. See docs/egress-gateway.md.
  # For floating IPs, also give an ExternalIPPool the annotation `holdfast.dev/floating: "true"`, and name that pool
  # in the Pod template's annotation `holdfast.dev/floating-ip-pools`. See docs/floating-ips.md.
  egressGateway: false
  readinessGate:
    # With egressGateway: give each new Pod with a floating IP the readiness gate, if the API server serves
    # MutatingAdmissionPolicies. See docs/floating-ips.md#make-readiness-depend-on-it.
    enabled: true
    # The API version of that policy: v1, v1beta1 or v1alpha1. If empty, it is the newest that is served.
    # Set it for `helm template`, which sees no API server.
    apiVersion: ""
  # With egressGateway: only host the IPs, and let Cilium's egress gateway forward. Experimental. See docs/cilium.md.
  egressCilium: false
  # Outbound traffic of selected Pods after the gateway is removed: `pass` lets it leave as that of any other Pod, and `drop`
  # keeps dropping it. The running agents must have this value. See docs/install.md#uninstall.
  egressAfterRemoval: pass
  # The interface on which the Nodes' own BGP daemon finds routed egress IPs, such as veth-egress. See docs/bgp.md.
  egressRouteLink: ""
  # Options of `holdfast agent` as environment variables, such as HOLDFAST_UNKNOWN_PODS: drop
  options: {}
  # CNI network configurations (*.conflist) by file name, as strings or objects, for the ConfigMap holdfast-networks.
  # Only agents with `ipam: true` install them.
  # If empty, the agents wait until you create that ConfigMap, unless manageNetworks is set.
  networks: {}
  # Create that ConfigMap even if it is empty. The agents then install only the plugins, as for Multus networks.
  manageNetworks: false
  # The container runtime's CNI plugin and configuration directories on the Nodes
  cniBinDir: /opt/cni/bin
  cniConfDir: /etc/cni/net.d
  image:
    # Always, IfNotPresent or Never. If empty, the agents use image.pullPolicy.
    pullPolicy: ""
  # Resource requests and limits of the agents. If set, they replace those in deploy/agent/daemonset.yaml, so include a CPU request.
  resources: {}
  # Labels for the agents' Pods. Keys that a selector uses are refused.
  podLabels: {}
  # Annotations for the agents' Pods
  podAnnotations: {}
  # The DaemonSet's update strategy, such as `rollingUpdate: {maxUnavailable: 10%}` or `type: OnDelete`. maxSurge must be 0.
  # With OnDelete, Helm 4 needs `--wait=legacy` instead of `--wait`.
  # If empty, one agent restarts at a time. A faster rollout can stop most witnesses at once. If there is no leader just then,
  # egress IPs stop until one is back, and none fails over until those agents are. See docs/operations/upgrade.md#speed-up-the-agents-rollout.
  updateStrategy: {}
  # Pod spec fields for the agents, such as nodeSelector. A list replaces the chart's list, so `containers` cannot patch the agent.
  pod: {}
