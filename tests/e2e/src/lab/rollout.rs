//! Many Pods with floating IPs on node2, which are replaced as by a fast Deployment.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde_json::json;

use super::Lab;
use super::floating::{open_pools, schedule_pod};
use super::host::{Host, MANY, V4, of_many};
use super::objects::POOLS;
use super::wait::until;
use crate::harness::Kind;

/// The time for each Pod.
const PACE: Duration = Duration::from_millis(500);

pub struct Rollout {
    pods: u32,
}

impl Rollout {
    /// Starts the first Pods, of which there may be 250.
    pub fn start(lab: &Lab, pods: u32) -> Rollout {
        open_pools(lab, "true");
        for number in 1..=pods {
            start_pod(lab, number);
        }

        let count_hosted = || lab.replicas.carriers().len();
        until("all IPs are hosted", count_hosted, |count| {
            *count >= pods as usize
        });
        Rollout { pods }
    }

    pub fn replace_pods(&self, lab: &Lab) {
        for number in 1..=self.pods {
            let due = Instant::now() + PACE;
            lab.objects.delete(Kind::Pod, &format!("shop-{number}"));
            start_pod(lab, self.pods + number);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    }

    /// Whether a Node's kernel maps a floating IP to the last of the new Pods.
    pub fn is_mapped_on(&self, node: u8) -> bool {
        let last: IpAddr = of_many(2 * self.pods);
        let map = Host::Node(node).shell("nft list map inet holdfast floating4");
        map.split([' ', ',', '\n'])
            .any(|word| word == last.to_string())
    }
}

fn start_pod(lab: &Lab, number: u32) {
    let name = format!("shop-{number}");
    let annotations = json!({"holdfast.dev/floating-ip-pools": POOLS[V4]});
    schedule_pod(lab, MANY, json!({"name": name, "annotations": annotations}));
    lab.objects.report_addresses(&name, &[of_many(number)]);
}
