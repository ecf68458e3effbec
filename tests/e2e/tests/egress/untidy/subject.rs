//! The IPs under test, each with the reference on its paths.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{HOMES, open_pools, start_pod};
use holdfast_e2e::lab::host::Host::{self, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, PARTNER, V4, V6, ip, of_pools};
use holdfast_e2e::lab::objects::{POOLS, condition};
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::wait::until;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::site::Site;

/// The egress IP on the second network.
pub const BANK: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 29, 0, 10));

/// Something with one status.
pub enum Subject {
    Egress {
        name: &'static str,
        pods: &'static [Host],
        addresses: Vec<IpAddr>,
    },
    Floating {
        pod: Host,
        address: IpAddr,
    },
}

pub fn create_all(lab: &Lab, site: &Site, random: &mut StdRng) -> Vec<Subject> {
    const WEB_PODS: &[Host] = &[Pod(1, 'a'), Pod(3, 'a'), Pod(4, 'a')];
    const BANK_PODS: &[Host] = &[Pod(2, 'a'), Pod(4, 'b')];
    let objects = &lab.objects;

    objects.create_egress("web", WEB_PODS, MAIN);
    let subnet = json!({"gateway": "172.29.0.1", "prefixLength": 24});
    objects.create_pool("bank", "172.29.0.10", "172.29.0.19", Some(subnet));
    let fields = json!({"externalIPPool": "bank", "egressIP": BANK});
    objects.create_egress_with("bank", BANK_PODS, fields);

    for (name, addresses, nodes) in [
        ("web", &MAIN[..], &NODES[..]),
        ("bank", &[BANK], &site.on_second),
    ] {
        let node = *nodes.choose(random).expect("there are some");
        lab.replicas.move_to(name, addresses, node);
        for address in addresses {
            lab.replicas
                .holdfast(&format!("unpin {name} --address {address}"));
        }
    }

    let mut subjects = vec![
        Subject::Egress {
            name: "web",
            pods: WEB_PODS,
            addresses: MAIN.to_vec(),
        },
        Subject::Egress {
            name: "bank",
            pods: BANK_PODS,
            addresses: vec![BANK],
        },
    ];
    if !site.has_floating_ips {
        return subjects;
    }

    open_pools(lab, "true");
    for pod in HOMES {
        let addresses = of_pools(50 + find_node(pod));
        objects.delete(Kind::Pod, &pod.to_string());
        start_pod(lab, &format!("db-{pod}"), pod, POOLS, addresses);
        subjects.extend(addresses.map(|address| Subject::Floating { pod, address }));
    }

    // These Pods had their IPs before their objects existed, which no kubelet allows.
    for subject in &subjects {
        until(
            "the IP is hosted",
            || subject.read_status(lab),
            Result::is_ok,
        )
        .expect("it is");
    }
    subjects
}

impl Subject {
    /// Nodes notice a dead switch one after the other, so an IP that can pass nothing may try several.
    /// But it never circles.
    pub fn assert_few_moves(&self, lab: &Lab, since: u64) {
        let Subject::Egress { addresses, .. } = self else {
            return;
        };

        for &address in addresses {
            let nodes = lab.replicas.history(address, since);
            let limit = match self.count_reference(address) {
                0 => nodes.iter().collect::<BTreeSet<_>>().len(),
                _ => 2,
            };
            assert!(nodes.len() <= limit, "{address} was on the Nodes {nodes:?}");
        }
    }

    /// A reference that passed nothing would demand nothing.
    pub fn assert_reference_works(&self) {
        for (address, paths, _) in self.count_paths() {
            assert_eq!(
                self.count_reference(address),
                paths,
                "the reference of {address}"
            );
        }
    }

    /// Returns what passes, or how that differs from the reference or the status.
    pub fn judge(&self, lab: &Lab) -> Result<String, String> {
        let mut summary = Vec::new();
        let mut does_all_pass = true;
        for (address, paths, passing) in self.count_paths() {
            if passing < paths {
                let reference = self.count_reference(address);
                if passing < reference {
                    return Err(format!(
                        "{address} passes on {passing} paths, and the reference on {reference}: {:?}",
                        self.read_status(lab)
                    ));
                }
                does_all_pass = false;
            }
            summary.push(format!("{address} {passing}/{paths}"));
        }

        let summary = summary.join(", ");
        let status = self.read_status(lab);
        if status.is_ok() == does_all_pass {
            Ok(summary)
        } else {
            Err(format!(
                "the status is {status:?}, but these paths pass: {summary}"
            ))
        }
    }

    /// Each IP with the number of its paths, and of those that pass.
    fn count_paths(&self) -> Vec<(IpAddr, usize, usize)> {
        match self {
            Subject::Egress {
                pods, addresses, ..
            } => {
                let count = |address| pods.iter().filter(|pod| leaves_as(**pod, address)).count();
                let addresses = addresses.iter();
                addresses
                    .map(|address| (*address, pods.len(), count(*address)))
                    .collect()
            }
            Subject::Floating { pod, address } => {
                let inbound =
                    Route::new(Outside, *pod, find_family(*address)).dialling(*address, PORT);
                let passing = [leaves_as(*pod, *address), inbound.udp(1).is_ok()];
                vec![(*address, 2, count_true(passing))]
            }
        }
    }

    /// How many of an IP's paths the reference passes, if the best Node does its SNAT.
    fn count_reference(&self, address: IpAddr) -> usize {
        match self {
            Subject::Egress { pods, .. } => {
                let count = |exit| {
                    count_true(
                        pods.iter()
                            .map(|pod| does_reference_pass(find_node(*pod), exit, address)),
                    )
                };
                NODES.into_iter().map(count).max().unwrap_or(0)
            }
            Subject::Floating { pod, .. } => {
                let node = find_node(*pod);
                let (own, outer) = find_reference_addresses(node, node, address);
                let inbound = Route::to(Outside, Pod(node, 'r'), own).dialling(outer, PORT);
                count_true([
                    does_reference_pass(node, node, address),
                    inbound.udp(1).is_ok(),
                ])
            }
        }
    }

    /// Returns the reason, unless the status is green.
    fn read_status(&self, lab: &Lab) -> Result<(), String> {
        match self {
            Subject::Egress { name, .. } => {
                let egress = lab.objects.get(Kind::Egress, name);
                let ready = condition(&egress, "Ready");
                let traffic = condition(&egress, "TrafficPasses");
                if ready["status"] != "True" {
                    Err(ready["message"].to_string())
                } else if traffic["status"] == "False" {
                    Err(traffic["message"].to_string())
                } else {
                    Ok(())
                }
            }
            Subject::Floating { address, .. } => {
                let rows = lab.replicas.items("floating list");
                match rows
                    .iter()
                    .find(|row| row["address"] == address.to_string())
                {
                    Some(row) if row["state"] == "Hosted" => Ok(()),
                    row => Err(format!("{row:?}")),
                }
            }
        }
    }
}

/// Whether a Pod's TCP and UDP get an answer. The observer sees a leak that gets none.
fn leaves_as(pod: Host, address: IpAddr) -> bool {
    let route = Route::to(pod, Outside, PARTNER[find_family(address)]);
    let sources = [
        route.tcp().map(|connection| connection.source),
        route.udp(1),
    ];
    count_true(sources.map(|source| source.is_ok_and(|source| source == address))) == 2
}

/// Whether the reference passes from one Node by another, on the network of an IP.
fn does_reference_pass(node: u8, exit: u8, like: IpAddr) -> bool {
    let (binds, source) = find_reference_addresses(node, exit, like);
    let route = Route {
        binds,
        ..Route::new(Pod(node, 'r'), Outside, find_family(like))
    };
    route.udp(1).is_ok_and(|seen| seen == source)
}

/// The client's address for such a path, and the one that the outside sees.
fn find_reference_addresses(node: u8, exit: u8, like: IpAddr) -> (IpAddr, IpAddr) {
    let texts = match like {
        BANK => [format!("10.60.{node}.1{exit}"), format!("172.29.0.6{exit}")],
        IpAddr::V4(_) => [format!("10.60.{node}.{exit}"), format!("10.88.60.{exit}")],
        IpAddr::V6(_) => [format!("fd60:{node}::{exit}"), format!("fd88::60:{exit}")],
    };
    texts.map(|text| ip(&text)).into()
}

fn find_node(pod: Host) -> u8 {
    let Pod(node, _) = pod else {
        panic!("{pod} is no Pod")
    };
    node
}

fn find_family(address: IpAddr) -> usize {
    if address.is_ipv4() { V4 } else { V6 }
}

fn count_true(values: impl IntoIterator<Item = bool>) -> usize {
    values.into_iter().filter(|value| *value).count()
}
