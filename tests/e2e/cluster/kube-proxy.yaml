apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection:
  kubeconfig: /run/cluster/system:kube-proxy.kubeconfig
mode: nftables
clusterCIDR: 10.88.0.0/16
detectLocalMode: ClusterCIDR
# The answer must come back through the Node, although the Pods could reach each other directly.
nftables:
  masqueradeAll: true
# These settings are the whole machine's.
conntrack:
  maxPerCore: 0
  min: 0
  tcpCloseWaitTimeout: 0s
  tcpEstablishedTimeout: 0s
oomScoreAdj: 0
