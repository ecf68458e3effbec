//! Learns the ranges from which the CNI gives Pods their IPs. They are few, so they are polled.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::{Stream, stream};
use holdfast_k8s_client::RequestError;
use holdfast_k8s_preflight::pod_ranges::{PodRange, list_calico_ranges, list_cilium_ranges};
use holdfast_statemachine::address::offset;
use ipnet::IpNet;
use kube::Client;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::cluster::ClusterParts;

const POLL_INTERVAL: Duration = Duration::from_secs(15);
const RETRIES: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a range stays exempt after its last Pod, so that a rollout or a periodic Job does not
/// change every Node's rules twice.
const LINGER: Duration = Duration::from_mins(5);

/// A valid [`PodRange`].
#[derive(Clone, Copy)]
pub struct CniRange {
    cidr: IpNet,
    block_size: u8,
    is_disabled: bool,
}

impl CniRange {
    fn parse(range: &PodRange) -> Option<CniRange> {
        Some(CniRange {
            cidr: range.cidr.parse::<IpNet>().ok()?.trunc(),
            block_size: range.block_size,
            is_disabled: range.is_disabled,
        })
    }

    /// Whether it is likely to have other hosts than Pods, as Cilium's default 10.0.0.0/8 is.
    fn is_shared(&self, cluster: &ClusterParts) -> bool {
        self.cidr.prefix_len() <= 8 || cluster.has_node_in(self.cidr)
    }
}

/// The last known ranges of one CNI.
#[derive(Default)]
struct Known {
    ranges: Vec<CniRange>,
    has_failed: bool,
}

impl Known {
    fn update(&mut self, cni: &str, listed: Result<Vec<PodRange>, RequestError>) {
        let had_failed = std::mem::replace(&mut self.has_failed, listed.is_err());
        match listed {
            Ok(ranges) => self.ranges = ranges.iter().filter_map(CniRange::parse).collect(),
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
pub fn poll_pod_ranges(client: Client) -> impl Stream<Item = Vec<CniRange>> + Send {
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

/// The parts of the CNI's ranges that are exempt from SNAT. A range without Pods is outside the
/// cluster: Canal, for one, has an IPPool from which it takes no IP.
#[derive(Default)]
pub struct ExemptRanges {
    /// Each part, with the time at which it was first found without a Pod.
    parts: BTreeMap<IpNet, Option<Instant>>,
}

impl ExemptRanges {
    /// Returns the exempt parts. `find_pod` returns the first Pod IP from an address on.
    pub fn update(
        &mut self,
        ranges: &[CniRange],
        find_pod: impl Fn(IpAddr) -> Option<IpAddr>,
        cluster: &ClusterParts,
        now: Instant,
    ) -> BTreeSet<IpNet> {
        let mut listed = Vec::new();
        let mut occupied = BTreeSet::new();
        for range in ranges {
            let cidr = range.cidr;
            let part_size = if range.is_shared(cluster) {
                range.block_size.max(cidr.prefix_len())
            } else {
                cidr.prefix_len()
            };
            occupied.extend(list_occupied_parts(cidr, part_size, &find_pod));
            listed.push((cidr, part_size));
        }

        // A part that the CNI no longer has will get no Pod again, and does not linger.
        self.parts.retain(|part, empty_since| {
            if occupied.contains(part) {
                return true;
            }

            let is_listed = listed
                .iter()
                .any(|(cidr, size)| cidr.contains(part) && part.prefix_len() >= *size);
            let lingers = is_listed && now < *empty_since.get_or_insert(now) + LINGER;
            if !lingers {
                debug!(%part, "a range without Pods is no longer exempt");
            }
            lingers
        });
        self.parts
            .extend(occupied.into_iter().map(|part| (part, None)));
        self.parts.keys().copied().collect()
    }
}

/// The ranges in which an agent takes an unknown source for a Pod that has just started.
pub fn list_ranges_of_new_pods(ranges: &[CniRange], cluster: &ClusterParts) -> Vec<IpNet> {
    ranges
        .iter()
        .filter(|range| !range.is_disabled && !range.is_shared(cluster))
        .map(|range| range.cidr)
        .collect()
}

/// The subnets of this prefix length that have a Pod.
fn list_occupied_parts(
    cidr: IpNet,
    prefix_len: u8,
    find_pod: impl Fn(IpAddr) -> Option<IpAddr>,
) -> impl Iterator<Item = IpNet> {
    let find_part = move |first: IpAddr| {
        let pod = find_pod(first).filter(|pod| cidr.contains(pod))?;
        Some(IpNet::new(pod, prefix_len).ok()?.trunc())
    };
    std::iter::successors(find_part(cidr.network()), move |part| {
        find_part(offset(part.broadcast(), 1)?)
    })
}

#[test]
fn a_range_is_exempt_from_its_first_pod_until_five_minutes_after_its_last() {
    let ranges = ["192.168.0.0/16", "10.0.0.0/8"].map(|cidr| CniRange {
        cidr: cidr.parse().expect("a CIDR"),
        block_size: 24,
        is_disabled: false,
    });
    let start = Instant::now();
    let mut exempt = ExemptRanges::default();
    let mut update = |second: u64, ranges: &[CniRange], pods: &[&str]| {
        let pods: BTreeSet<IpAddr> = pods.iter().map(|ip| ip.parse().expect("an IP")).collect();
        let find_pod = |first| pods.range(first..).next().copied();
        let now = start + Duration::from_secs(second);
        let parts = exempt.update(ranges, find_pod, &ClusterParts::default(), now);
        parts
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(" ")
    };
    let both = "10.1.2.0/24 192.168.0.0/16";

    assert_eq!(update(0, &ranges, &["172.16.0.1"]), "");
    assert_eq!(update(1, &ranges, &["192.168.3.3", "10.1.2.3"]), both);
    assert_eq!(update(10, &ranges, &[]), both);
    assert_eq!(update(200, &ranges, &["192.168.4.4"]), both);
    assert_eq!(update(309, &ranges, &[]), both);
    assert_eq!(update(310, &ranges, &[]), "192.168.0.0/16");
    assert_eq!(update(311, &ranges[1..], &[]), "", "the CNI has deleted it");
}
