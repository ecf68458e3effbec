apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# The LAN has nobody else.
authentication:
  anonymous:
    enabled: true
  webhook:
    enabled: false
authorization:
  mode: AlwaysAllow
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
failCgroupV1: false
enforceNodeAllocatable: []
failSwapOn: false
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
# A process here may not make itself less likely to be killed when memory runs out.
oomScoreAdj: 0
# The machine's disk may be full enough to evict Pods or to remove images, and no image could be pulled again.
evictionHard: {}
imageGCHighThresholdPercent: 100
clusterDNS: [10.88.0.1]
clusterDomain: cluster.local
resolvConf: ""
staticPodPath: /var/manifests
# A lost Node is noticed sooner, and a killed container is back sooner, than by default.
nodeLeaseDurationSeconds: 12
crashLoopBackOff:
  maxContainerRestartPeriod: 1s
# Before Kubernetes 1.35, crashLoopBackOff needs this.
featureGates:
  KubeletCrashLoopBackOffMax: true
