//! Reads the ranges from which a CNI gives Pods their IPs, where those are not the `podCIDRs`.

use holdfast_k8s_client::RequestError;
use kube::Client;

use super::cilium;
use super::cni_objects::list_calico_objects;

/// One range of a CNI.
#[derive(Clone, Debug)]
pub struct PodRange {
    /// As the CNI's object has it.
    pub cidr: String,
    /// Whether new Pods get no IP from it. Such a range often only names an outside network that is
    /// reached without NAT.
    pub is_disabled: bool,
    /// The prefix length of the blocks that Nodes get of it.
    pub block_size: u8,
}

/// The ranges of Calico's IPPools, if it is installed.
pub async fn list_calico_ranges(client: &Client) -> Result<Vec<PodRange>, RequestError> {
    let pools = list_calico_objects(client, "IPPool").await?;
    let ranges = pools
        .iter()
        .map(|pool| &pool.data["spec"])
        .filter_map(|spec| {
            let is_for_services = spec["allowedUses"]
                .as_array()
                .is_some_and(|uses| *uses == ["LoadBalancer"]);
            let cidr = spec["cidr"].as_str()?;
            let block_size = spec["blockSize"]
                .as_u64()
                .and_then(|size| size.try_into().ok());
            Some(PodRange {
                cidr: cidr.to_owned(),
                block_size: block_size.unwrap_or(if cidr.contains(':') { 122 } else { 26 }),
                is_disabled: spec["disabled"] == true || is_for_services,
            })
        });
    Ok(ranges.collect())
}

/// The ranges of Cilium's cluster pool, if it is installed in `kube-system`.
pub async fn list_cilium_ranges(client: &Client) -> Result<Vec<PodRange>, RequestError> {
    let config = cilium::get_trusted_config(client).await?;
    let find_block_size = |cidr: &str| {
        let (family, default) = if cidr.contains(':') {
            ("ipv6", 120)
        } else {
            ("ipv4", 24)
        };
        let key = format!("cluster-pool-{family}-mask-size");
        config
            .as_ref()
            .and_then(|config| config.data.as_ref()?.get(&key)?.parse().ok())
            .unwrap_or(default)
    };

    let cidrs = config.iter().flat_map(cilium::list_pool_cidrs);
    Ok(cidrs
        .map(|cidr| PodRange {
            cidr: cidr.to_owned(),
            is_disabled: false,
            block_size: find_block_size(cidr),
        })
        .collect())
}
