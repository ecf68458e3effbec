//! Random sequences of valid manifests, applied client-side and server-side. Each must lead to its
//! state, and keep the IPs that it still allows.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use holdfast_e2e::fake_kubelet::Kubelet;
use holdfast_e2e::harness::{Harness, Kind, egress, external_pool, node, range, set};
use holdfast_e2e::manual::Page;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const STEPS: usize = 25;
const POOLS: [u8; 3] = [0, 1, 2];
const EGRESSES: [u8; 3] = [0, 1, 2];
/// The pool of the floating IPs, which has this number among the pools.
const PODS: u8 = 3;

/// Pool `N` has `10.N.0.10` to `.19`, which stay, and one of the ranges `10.N.R.10` to `.19`.
#[derive(Clone, Debug)]
struct Manifests {
    ranges: [u8; 4],
    egresses: [EgressManifest; 3],
}

#[derive(Clone, Debug)]
struct EgressManifest {
    is_plural: bool,
    /// Each pool, and whether the manifest names its IP. There is none for a static Egress.
    pools: Vec<(u8, bool)>,
}

fn address(pool: u8, range: u8, last: u8) -> IpAddr {
    Ipv4Addr::new(10, pool, range, last).into()
}

impl EgressManifest {
    fn generate(random: &mut StdRng) -> EgressManifest {
        let is_plural = random.random_bool(0.6);
        let mut pools = POOLS.map(|pool| (pool, random.random_bool(0.2))).to_vec();
        pools.shuffle(random);
        pools.truncate(match (random.random_bool(0.1), is_plural) {
            (true, _) => 0,
            (false, true) => random.random_range(1..=3),
            (false, false) => 1,
        });
        EgressManifest { is_plural, pools }
    }

    /// The allocator takes the lowest IPs, so these are free.
    fn requested(number: u8, pool: u8) -> IpAddr {
        address(pool, 0, 17 + number)
    }

    fn to_fields(&self, number: u8) -> Value {
        let names: Vec<_> = self.pools.iter().map(|it| format!("p{}", it.0)).collect();
        let show = |&(pool, is_named): &(u8, bool)| {
            if is_named {
                Self::requested(number, pool).to_string()
            } else {
                String::new()
            }
        };
        let mut ips: Vec<_> = self.pools.iter().map(show).collect();
        if names.is_empty() {
            ips.push(address(9, 0, number + 1).to_string());
        }

        let mut fields = json!({});
        for (field, values) in [("externalIPPool", names), ("egressIP", ips)] {
            if values.iter().all(String::is_empty) {
                continue;
            }
            if self.is_plural {
                fields[format!("{field}s")] = json!(values);
            } else {
                fields[field] = json!(values[0]);
            }
        }
        fields
    }
}

impl Manifests {
    fn edit(&mut self, random: &mut StdRng) {
        for range in &mut self.ranges {
            if random.random_bool(0.2) {
                *range = random.random_range(1..=4);
            }
        }
        for egress in &mut self.egresses {
            if random.random_bool(0.6) {
                *egress = EgressManifest::generate(random);
            }
        }
    }

    fn list_ranges(&self, pool: u8) -> [Value; 2] {
        [self.ranges[usize::from(pool)], 0].map(|number| {
            let [first, last] = [10, 19].map(|last| address(pool, number, last).to_string());
            range(&first, &last)
        })
    }

    fn allows(&self, pool: u8, ip: IpAddr) -> bool {
        let ranges = [0, self.ranges[usize::from(pool)]].into_iter();
        ranges
            .flat_map(|it| (10..=19).map(move |last| address(pool, it, last)))
            .any(|it| it == ip)
    }

    /// The StatefulSet's fixed IPs move with their range.
    fn list_fixed_ips(&self) -> [IpAddr; 2] {
        [11, 12].map(|last| address(PODS, self.ranges[usize::from(PODS)], last))
    }

    fn list_objects(&self, namespace: &str) -> Vec<Value> {
        let mut db = set(namespace, "db", 2, "");
        db["spec"]["template"]["metadata"]["annotations"] = json!({
            "holdfast.dev/floating-ip-pools": "pods",
            "ipam.antrea.io/pod-ips": self.list_fixed_ips().map(|it| it.to_string()).join(","),
        });

        let mut pods = external_pool("pods", &self.list_ranges(PODS));
        pods["metadata"]["annotations"] = json!({"holdfast.dev/floating": "true"});
        let mut objects = vec![(Kind::StatefulSet, db), (Kind::ExternalIpPool, pods)];
        for number in POOLS {
            let external = external_pool(&format!("p{number}"), &self.list_ranges(number));
            objects.push((Kind::ExternalIpPool, external));
        }
        for (number, manifest) in EGRESSES.into_iter().zip(&self.egresses) {
            let fields = manifest.to_fields(number);
            objects.push((Kind::Egress, egress(&format!("e{number}"), &fields)));
        }

        let complete = |(kind, mut object): (Kind, Value)| {
            object["apiVersion"] = kind.api_version().into();
            object["kind"] = kind.name().into();
            object
        };
        objects.into_iter().map(complete).collect()
    }
}

fn is_current(object: &Value, condition: &str) -> bool {
    let mut all = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    all.any(|it| it["type"] == condition && it["status"] == "True")
}

/// The IP of each Egress in each of its pools.
type Held = BTreeMap<(u8, u8), IpAddr>;

/// Waits until the objects show the state of these manifests.
async fn await_state(harness: &Harness, namespace: &str, manifests: &Manifests) -> Held {
    let [first, last] = manifests.list_fixed_ips();
    let has_only_new_ips = |it: Option<&Value>| {
        it.is_some_and(|it| it["status"]["ips"] == json!([format!("{first}-{last}")]))
    };
    let api = &harness.api;
    api.until(
        Kind::Reservation,
        namespace,
        "db",
        "its IPs",
        has_only_new_ips,
    )
    .await;

    let is_ready = |it: Option<&Value>| it.is_some_and(|it| is_current(it, "Ready"));
    harness.seen().await;
    api.until(Kind::ExternalIpPool, "", "pods", "Ready", is_ready)
        .await;
    for pool in POOLS {
        api.until(
            Kind::ExternalIpPool,
            "",
            &format!("p{pool}"),
            "Ready",
            is_ready,
        )
        .await;
    }

    let mut held = Held::new();
    for (number, manifest) in EGRESSES.into_iter().zip(&manifests.egresses) {
        let (own, other) = if manifest.is_plural {
            ("egressIPs", "egressIP")
        } else {
            ("egressIP", "egressIPs")
        };
        let list_ips = |egress: &Value| -> Vec<IpAddr> {
            let field = &egress["spec"][own];
            let texts = field
                .as_array()
                .cloned()
                .unwrap_or_else(|| vec![field.clone()]);
            texts
                .iter()
                .filter_map(|it| it.as_str()?.parse().ok())
                .collect()
        };
        let is_served = |egress: &Value| {
            let ips = list_ips(egress);
            let fits = |(&(pool, is_named), ip): (&(u8, bool), &IpAddr)| {
                manifests.allows(pool, *ip)
                    && (!is_named || *ip == EgressManifest::requested(number, pool))
            };
            egress["spec"][other].is_null()
                && ips.len() == manifest.pools.len().max(1)
                && manifest.pools.iter().zip(&ips).all(fits)
                && (manifest.pools.is_empty() || is_current(egress, "IPAllocated"))
        };

        let (name, what) = (format!("e{number}"), format!("the state {manifest:?}"));
        let found = api.until(Kind::Egress, "", &name, &what, |it| {
            it.is_some_and(is_served)
        });
        let ips = list_ips(&found.await.expect("it exists"));
        held.extend(manifest.pools.iter().map(|it| (number, it.0)).zip(ips));
    }
    held
}

async fn run_edits(apply: &str) {
    let mut random = StdRng::seed_from_u64(holdfast_test_support::seed());
    let harness = Harness::start().await;
    let namespace = harness.namespace("edits").await;
    harness.api.create(Kind::Node, &node("node")).await;
    let _kubelet = Kubelet::start(harness.control_plane().client().await, &namespace);

    let mut manifests = Manifests {
        ranges: [1; 4],
        egresses: EGRESSES.map(|_| EgressManifest::generate(&mut random)),
    };
    let mut before = Held::new();
    for step in 0..STEPS {
        // Some manifests are replaced before the controller has written anything for them.
        for _ in 0..random.random_range(1..=2) {
            manifests.edit(&mut random);
            println!("step {step}: {manifests:?}");
            before.retain(|&(number, pool), ip| {
                let pools = &manifests.egresses[usize::from(number)].pools;
                pools.contains(&(pool, false)) && manifests.allows(pool, *ip)
            });

            let mut items = manifests.list_objects(&namespace);
            items.shuffle(&mut random);
            let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
            let script = format!("kubectl {apply} -f - <<< '{list}'");
            harness
                .control_plane()
                .shell(Path::new("/"), &script)
                .expect(0);
        }

        let after = await_state(&harness, &namespace, &manifests).await;
        for (item, ip) in &before {
            assert_eq!(after[item], *ip, "(Egress, pool) {item:?} in step {step}");
        }
        before = after;
    }

    let page = Page::read("docs/floating-ips.md").section("List the IPs for a firewall");
    let listed = harness
        .control_plane()
        .shell(Path::new("/"), &page.steps[0].command);
    let listed = listed.expect(0);
    let [first, last] = manifests.list_fixed_ips();
    let line = listed.line(&format!("Reservation {namespace}/db"));
    assert!(line.contains(&format!("{first}-{last}")), "{line}");
    for ((number, _), ip) in before {
        let line = listed.line(&format!("Egress /e{number}"));
        assert!(line.contains(&ip.to_string()), "{line}");
    }

    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manifests_that_are_applied_client_side_lead_to_their_state() {
    run_edits("apply").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manifests_that_are_applied_server_side_lead_to_their_state() {
    run_edits("apply --server-side --force-conflicts").await;
}
