//! A stand-in for Cilium's agents. It chooses each policy's gateway as `pkg/egressgateway` of
//! Cilium 1.20 does, and forwards nothing.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt;
use kube::ResourceExt;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{Config, watcher};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::task::JoinHandle;

use super::Lab;
use super::host::{Host, NODES};
use super::wait::until;
use crate::harness::Kind;

/// What Cilium does with a policy's traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No Node matches, so it is dropped.
    NoGateway,
    /// It leaves by this Node, from this IP.
    Snat(u8, IpAddr),
    /// The Node lacked the IP when the policy changed. Cilium does not look again.
    NoEgressIp(u8),
    /// It leaves from an address of the Node.
    Leak(u8),
}

/// Each policy's verdicts in order, each with the time at which it began.
type Verdicts = BTreeMap<String, Vec<(Verdict, Instant)>>;

pub struct Cilium {
    verdicts: Arc<Mutex<Verdicts>>,
    watch: JoinHandle<()>,
}

impl Cilium {
    /// Installs the CRD, and sees every version of every policy from now on.
    pub fn start(lab: &Lab) -> Cilium {
        lab.control_plane
            .install_foreign_crd("lan/cilium-policy.yaml");
        let labels = NODES.map(|node| {
            lab.objects.get(Kind::Node, &Host::Node(node).to_string())["metadata"]["labels"].take()
        });
        let verdicts = Arc::new(Mutex::new(Verdicts::new()));
        let policies = watcher(
            lab.objects.api.of(Kind::CiliumPolicy, ""),
            Config::default(),
        );
        let seen = verdicts.clone();
        let watch =
            lab.objects
                .runtime
                .spawn(
                    policies
                        .default_backoff()
                        .applied_objects()
                        .for_each(move |policy| {
                            if let Ok(policy) = policy {
                                let now = Instant::now();
                                let verdict = choose_gateway(&policy.data["spec"], &labels);
                                let mut all = seen.lock();
                                let history = all.entry(policy.name_any()).or_default();
                                history.extend(
                                    (history.last().map(|it| it.0) != Some(verdict))
                                        .then_some((verdict, now)),
                                );
                            }
                            std::future::ready(())
                        }),
                );
        Cilium { verdicts, watch }
    }

    pub fn history(&self, policy: &str) -> Vec<Verdict> {
        self.verdicts
            .lock()
            .get(policy)
            .into_iter()
            .flatten()
            .map(|it| it.0)
            .collect()
    }

    /// Waits for a verdict. Returns it, and when it began.
    #[track_caller]
    pub fn expect(&self, policy: &str, is_wanted: impl Fn(Verdict) -> bool) -> (Verdict, Instant) {
        let latest = || {
            self.verdicts
                .lock()
                .get(policy)
                .and_then(|all| all.last().copied())
        };
        until(&format!("{policy} has the wanted gateway"), latest, |it| {
            it.is_some_and(|it| is_wanted(it.0))
        })
        .expect("it has")
    }

    /// Waits until a Node other than `not` SNATs the policy's traffic to this IP, and returns that
    /// Node.
    #[track_caller]
    pub fn expect_gateway(&self, policy: &str, address: IpAddr, not: u8) -> u8 {
        match self
            .expect(
                policy,
                |it| matches!(it, Verdict::Snat(node, from) if node != not && from == address),
            )
            .0
        {
            Verdict::Snat(node, _) => node,
            other => unreachable!("{other:?}"),
        }
    }
}

impl Drop for Cilium {
    fn drop(&mut self) {
        self.watch.abort();
    }
}

/// The first Node by name whose labels match.
fn choose_gateway(spec: &Value, labels: &[Value; 4]) -> Verdict {
    let gateway = &spec["egressGateway"];
    let destinations = spec["destinationCIDRs"].as_array().expect("it is required");
    let has_family = |address: IpAddr| {
        destinations
            .iter()
            .all(|it| it.to_string().contains(':') == address.is_ipv6())
    };
    let chosen = NODES
        .into_iter()
        .zip(labels)
        .find(|(_, labels)| matches_selector(&gateway["nodeSelector"], labels));
    let Some((node, _)) = chosen else {
        return Verdict::NoGateway;
    };
    match gateway["egressIP"]
        .as_str()
        .and_then(|it| it.parse().ok())
        .filter(|it| has_family(*it))
    {
        Some(address) if Host::Node(node).egress_addresses().contains(&address) => {
            Verdict::Snat(node, address)
        }
        Some(_) => Verdict::NoEgressIp(node),
        None => Verdict::Leak(node),
    }
}

fn matches_selector(selector: &Value, labels: &Value) -> bool {
    let is_met = |requirement: &Value| {
        let value = &labels[requirement["key"].as_str().expect("it is required")];
        let is_listed = requirement["values"]
            .as_array()
            .is_some_and(|all| all.contains(value));
        match requirement["operator"].as_str() {
            Some("In") => is_listed,
            Some("NotIn") => !is_listed,
            Some("Exists") => !value.is_null(),
            _ => value.is_null(),
        }
    };
    selector["matchLabels"]
        .as_object()
        .into_iter()
        .flatten()
        .all(|(key, value)| labels[key] == *value)
        && selector["matchExpressions"]
            .as_array()
            .into_iter()
            .flatten()
            .all(is_met)
}
