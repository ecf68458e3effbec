# Chart values for docs/cni-ipam.md#example: agents with interface IPs and the Egress gateway.
agent:
  enabled: true
  ipam: true
  egressGateway: true
  networks:
    # The default network of new Pods. `pods` is a bridge that holds the Node's uplink and IP.
    # The network names the pool, so that Pods without an annotation start too.
    00-pods.conflist: |
      {
        "cniVersion": "1.0.0",
        "name": "pods",
        "plugins": [
          {
            "type": "bridge",
            "bridge": "pods",
            "ipam": {"type": "holdfast-ipam", "pools": ["lan"], "routes": [{"dst": "0.0.0.0/0"}]}
          },
          {"type": "holdfast-announce"}
        ]
      }
