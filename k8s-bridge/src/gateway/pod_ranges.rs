//! Learns the ranges from which the CNI gives Pods their IPs. They are few, so they are polled.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{Stream, stream};
use holdfast_k8s_client::RequestError;
use holdfast_k8s_preflight::pod_ranges::{PodRange, list_calico_ranges, list_cilium_ranges};
use holdfast_k8s_selection::Selection;
use holdfast_statemachine::address::offset;
use ipnet::IpNet;
use kube::Client;
use tracing::warn;

use super::cluster::ClusterParts;

const POLL_INTERVAL: Duration = Duration::from_secs(15);
const RETRIES: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The last known ranges of one CNI.
#[derive(Default)]
struct Known {
    ranges: Vec<PodRange>,
    has_failed: bool,
}

impl Known {
    fn update(&mut self, cni: &str, listed: Result<Vec<PodRange>, RequestError>) {
        let had_failed = std::mem::replace(&mut self.has_failed, listed.is_err());
        match listed {
            Ok(ranges) => self.ranges = ranges,
            Err(_) if had_failed => {}
            Err(error) => {
                warn!(%error, cni, "failed to read the CNI's Pod ranges; keeping the last known ones");
            }
        }
    }
}

/// A new leader knows no ranges, so one failed request would withdraw them from all agents.
async fn retry<T, F: Future<Output = Result<T, RequestError>>>(
    request: impl Fn() -> F,
) -> Result<T, RequestError> {
    for _ in 0..RETRIES {
        match request().await {
            Err(error) if error.status_code() != Some(403) => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
    request().await
}

/// Lists the ranges at once, and then periodically.
pub fn poll_pod_ranges(client: Client) -> impl Stream<Item = Vec<PodRange>> + Send {
    let start = (client, <[Known; 2]>::default(), Duration::ZERO);
    stream::unfold(
        start,
        |(client, [mut calico, mut cilium], pause)| async move {
            tokio::time::sleep(pause).await;
            let listed = tokio::join!(
                retry(|| list_calico_ranges(&client)),
                retry(|| list_cilium_ranges(&client))
            );
            calico.update("Calico", listed.0);
            cilium.update("Cilium", listed.1);

            let all = [&calico.ranges[..], &cilium.ranges].concat();
            Some((all, (client, [calico, cilium], POLL_INTERVAL)))
        },
    )
}

/// The parts of the ranges that are exempt from SNAT.
pub fn select_ranges_in_use(
    ranges: &[PodRange],
    selection: &Selection,
    cluster: &ClusterParts,
) -> BTreeSet<IpNet> {
    let mut in_use = BTreeSet::new();
    for range in ranges {
        let Ok(cidr) = range.cidr.parse::<IpNet>() else {
            continue;
        };
        let find_block = |first| {
            let pod = selection
                .find_pod_ip_from(first)
                .filter(|pod| cidr.contains(pod))?;
            Some(
                IpNet::new(pod, range.block_size.max(cidr.prefix_len()))
                    .ok()?
                    .trunc(),
            )
        };
        let mut occupied = std::iter::successors(find_block(cidr.network()), |block| {
            find_block(offset(block.broadcast(), 1)?)
        });

        // Such a range, as Cilium's default 10.0.0.0/8, is likely to have outside servers too.
        if cidr.prefix_len() <= 8 || cluster.has_node_in(cidr) {
            in_use.extend(occupied);
        } else if !range.is_disabled || occupied.next().is_some() {
            in_use.insert(cidr);
        }
    }
    in_use
}
