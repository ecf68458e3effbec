//! Generated restores, imports and re-creations: each owner ends with its IPs, or with a Warning if
//! nothing could have known them. Under `reuse-last`, nobody gets the IP of an owner that has gone.
//!
//! `HOLDFAST_SEED` is the first seed, and `HOLDFAST_HISTORIES` their number.

mod cases;
pub(super) mod cluster;
mod floating;
pub(super) mod manifests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_translate::annotations::QUOTA;
use holdfast_statemachine::command::RaiseRules;
use holdfast_statemachine::row::AllocationOrder;
use holdfast_statemachine::{Action, Family, rules};
use holdfast_test_size::choose_size;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::in_memory::InMemory;
use crate::ledger::Ledger;
use cluster::{Cluster, Slot, list_slots};
use manifests::{NETWORKS, Owner, OwnerKind, RECORD, SERVICE_IP, back_up, text};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// The ledger is restored into an empty cluster, and the manifests are applied again.
    RestoreSnapshot,
    /// A backup tool restores the objects, and the ledger is new.
    RestoreObjects,
    RestoreBoth,
    /// The Pods run with IPs of another IPAM, and the ledger is new.
    Import,
    /// Some owners and pools are deleted and created again.
    Recreate,
    /// As `RestoreObjects`, but the pools and Pods without a static identity come first.
    RestoreIntoLivePools,
    /// Some owners vanish, as in an unnoticed restore of etcd, and return without their records or not at
    /// all.
    Vanish,
    /// An empty ledger takes over the running cluster.
    EmptyLedger,
    /// An empty ledger serves some newcomers, and the previous one then takes over again.
    OlderLedger,
}

/// A cluster in the middle of an operation.
struct Transition {
    cluster: Cluster,
    /// The objects that are still to be created.
    missing: Vec<Value>,
    /// The owners whose IPs only their missing objects know.
    unknown: BTreeSet<String>,
}

struct History {
    rng: StdRng,
    order: AllocationOrder,
    /// Whether there are dual-stack owners, StatefulSets without a retention, and quotas.
    is_varied: bool,
    /// The IPs that owners have left for good, as far as the ledger in charge has seen.
    departed: BTreeMap<IpAddr, Slot>,
    /// How many IPs the owners so far need in all, by pool and Namespace.
    needs: BTreeMap<(&'static str, &'static str), u32>,
    owners: Vec<Owner>,
    /// The number of owners so far, including those that were given up.
    created: usize,
    /// The number of operations so far.
    generation: u32,
    log: Vec<String>,
}

impl History {
    /// Returns their manifests.
    fn add_owners(&mut self, count: usize) -> Vec<Value> {
        let first = self.owners.len();
        self.created += count;
        for number in self.created - count..self.created {
            // Names decide the order of a batch.
            let letter = self.rng.random_range('a'..='z');
            let mut owner = Owner::generate(&mut self.rng, format!("{letter}{number}"));
            if self.is_varied {
                owner.is_dual_stack = self.rng.random();
                owner.has_retention = self.rng.random();
            }
            *self
                .needs
                .entry((owner.pool(), owner.namespace))
                .or_default() += owner.replicas;
            self.owners.push(owner);
        }
        self.owners[first..]
            .iter()
            .map(|owner| owner.manifest(self.generation))
            .collect()
    }

    async fn create_cluster(&mut self) -> Cluster {
        let mut cluster = Cluster::new(new_ledger(self.order, self.generation));
        cluster.start().await;
        for object in [manifests::node(), manifests::service()]
            .into_iter()
            .chain(manifests::infrastructure(false))
        {
            cluster.create(object);
        }

        for object in self.add_owners(8) {
            cluster.run_for(1).await;
            cluster.create(object);
        }
        cluster.run_for(30).await;
        cluster
    }

    fn find_owner(&self, object: &Value) -> &Owner {
        self.owners
            .iter()
            .find(|owner| owner.name == text(object, "/metadata/labels/owner"))
            .unwrap()
    }

    /// KubeVirt's plugin for Velero does not restore launcher Pods.
    fn back_up_owners(&self, cluster: &Cluster) -> Vec<Value> {
        let mut objects = list_owned_objects(cluster);
        objects.retain(|it| it["kind"] != "Pod" || self.find_owner(it).kind != OwnerKind::Vm);
        objects.iter().map(back_up).collect()
    }

    async fn begin_restore(&mut self, old: Cluster, operation: Operation) -> Transition {
        let mut missing = match operation {
            Operation::RestoreSnapshot => self
                .owners
                .iter()
                .map(|owner| owner.manifest(self.generation))
                .collect(),
            _ => self.back_up_owners(&old),
        };
        missing.extend(manifests::infrastructure(false));
        missing.push(manifests::node());

        let has_snapshot = matches!(
            operation,
            Operation::RestoreSnapshot | Operation::RestoreBoth
        );
        let mut cluster = Cluster::new(if has_snapshot {
            old.ledger.restore_copy()
        } else {
            new_ledger(self.order, self.generation)
        });
        let mut unknown = BTreeSet::new();
        if has_snapshot {
            missing.push(manifests::service());
        } else {
            cluster.create(manifests::service());
            unknown.extend(self.owners.iter().map(|owner| owner.name.clone()));
        }
        if operation == Operation::RestoreIntoLivePools {
            cluster.start().await;
            let infrastructure = missing.extract_if(.., |object| list_slots(object).is_empty());
            for object in infrastructure.chain(manifests::bystanders(self.generation)) {
                cluster.create(object);
            }
            cluster.run_for(10).await;
            assert_eq!(
                cluster.ledger.read(|ledger| ledger.tables().grants().len()),
                3
            );
            return Transition {
                cluster,
                missing,
                unknown,
            };
        }

        self.start(Transition {
            cluster,
            missing,
            unknown,
        })
        .await
    }

    /// Starts the bridge. Some of the missing objects may be there before it.
    async fn start(&mut self, mut transition: Transition) -> Transition {
        let Transition {
            cluster, missing, ..
        } = &mut transition;
        missing.shuffle(&mut self.rng);
        let early = if self.rng.random() {
            self.rng.random_range(0..=missing.len())
        } else {
            0
        };
        for object in missing.drain(..early) {
            self.log
                .push(format!("{} exists at the start", manifests::path(&object)));
            cluster.create(object);
        }

        cluster.start().await;
        transition
    }

    async fn begin_import(&mut self, old: Cluster) -> Transition {
        let mut cluster = Cluster::new(new_ledger(self.order, self.generation));
        let mut missing = manifests::infrastructure(true);
        let mut unknown = BTreeSet::new();
        cluster.create(manifests::node());
        cluster.create(manifests::service());

        for mut object in list_owned_objects(&old) {
            let owner = self.find_owner(&object);
            object["metadata"]["annotations"]
                .as_object_mut()
                .map(|all| all.remove(RECORD));
            match (text(&object, "/kind"), owner.kind) {
                ("IPAMClaim", _) => missing.push(owner.manifest(0)),
                ("Egress", _) => {
                    unknown.insert(owner.name.clone());
                    missing.push(back_up(&object));
                }
                (_, OwnerKind::Vm) => {
                    // It started before its network had claims.
                    object["metadata"]["annotations"][NETWORKS] = "db/lan".into();
                    cluster.create(object);
                }
                _ => cluster.create(object),
            }
        }

        self.start(Transition {
            cluster,
            missing,
            unknown,
        })
        .await
    }

    async fn begin_recreation(&mut self, mut cluster: Cluster, has_backup: bool) -> Transition {
        cluster.forget_warnings();
        let backup = self.back_up_owners(&cluster);
        let mut doomed = Vec::new();
        let mut missing = Vec::new();
        let mut unknown = BTreeSet::new();
        for owner in self.owners.iter().filter(|_| self.rng.random()) {
            let is_own = |object: &Value| text(object, "/metadata/labels/owner") == owner.name;
            doomed.extend(list_owned_objects(&cluster).into_iter().filter(is_own));
            if owner.retains_ips() || !has_backup {
                missing.push(owner.manifest(self.generation));
            } else {
                // Under `reuse-last`, the ledger remembers it.
                if self.order == AllocationOrder::Lowest {
                    unknown.insert(owner.name.clone());
                }
                missing.extend(backup.iter().filter(|it| is_own(it)).cloned());
            }
        }
        for object in manifests::infrastructure(false)
            .into_iter()
            .filter(|_| self.rng.random_ratio(1, 4))
        {
            doomed.push(object.clone());
            missing.push(object);
        }

        doomed.shuffle(&mut self.rng);
        for object in doomed {
            self.log
                .push(format!("{} is deleted", manifests::path(&object)));
            cluster.delete(&object).await;
            tokio::time::sleep(std::time::Duration::from_secs(self.rng.random_range(0..=1))).await;
        }
        Transition {
            cluster,
            missing,
            unknown,
        }
    }

    async fn begin_vanishing(&mut self, cluster: Cluster) -> Transition {
        let had = cluster.read_ips();
        let mut transition = self.begin_recreation(cluster, false).await;
        transition.cluster.run_for(120).await;

        let leaves =
            |object: &mut Value| !list_slots(object).is_empty() && self.rng.random_ratio(1, 3);
        for slot in transition
            .missing
            .extract_if(.., leaves)
            .flat_map(|object| list_slots(&object))
        {
            self.owners.retain(|owner| owner.name != slot.0);
            self.departed.insert(had[&slot], slot);
        }
        transition
    }

    /// Returns while the new ledger still waits for the Lease.
    async fn begin_takeover(
        &mut self,
        mut cluster: Cluster,
        operation: Operation,
        had: &mut BTreeMap<Slot, IpAddr>,
    ) -> Transition {
        cluster.forget_warnings();
        let first = cluster
            .replace_ledger(new_ledger(self.order, self.generation))
            .await;

        if operation == Operation::OlderLedger {
            for object in self.add_owners(4) {
                cluster.create(object);
            }
            self.set_quotas(&cluster, &mut []);
            cluster.run_for(70).await;
            for (slot, ip) in cluster.read_ips() {
                had.entry(slot).or_insert(ip);
            }
            cluster.replace_ledger(first).await;
        }
        cluster.run_for(self.rng.random_range(20..40)).await;
        Transition {
            cluster,
            missing: Vec::new(),
            unknown: BTreeSet::new(),
        }
    }

    /// Gives the present and missing IPPools the lowest quota that serves every Namespace.
    fn set_quotas(&self, cluster: &Cluster, missing: &mut [Value]) {
        let set_quota = |pool: &mut Value| {
            let name = text(pool, "/metadata/name").trim_end_matches('6');
            let needs = self.needs.iter().filter(|((pool, _), _)| *pool == name);
            let quota = needs.map(|(_, count)| *count).max().unwrap_or(1);
            pool["metadata"]["annotations"][QUOTA] = quota.to_string().into();
        };

        if self.is_varied {
            for pool in cluster.list("IPPool") {
                cluster.edit(&pool, set_quota);
            }
            missing
                .iter_mut()
                .filter(|object| object["kind"] == "IPPool")
                .for_each(set_quota);
        }
    }

    /// Creates the missing objects and some newcomers. Returns the slots whose IPs were taken
    /// before anything knew them.
    async fn create_missing(
        &mut self,
        transition: &mut Transition,
        had: &BTreeMap<Slot, IpAddr>,
        newcomers: usize,
    ) -> BTreeSet<Slot> {
        let Transition {
            cluster,
            missing,
            unknown,
        } = transition;
        let mut unknown: BTreeSet<Slot> = missing
            .iter()
            .flat_map(list_slots)
            .filter(|(owner, ..)| unknown.contains(owner))
            .collect();
        for slot in list_owned_objects(cluster).iter().flat_map(list_slots) {
            unknown.remove(&slot);
        }
        missing.extend(self.add_owners(newcomers));
        self.set_quotas(cluster, missing);
        missing.shuffle(&mut self.rng);

        let mut taken = BTreeSet::new();
        while !missing.is_empty() {
            let count = if self.rng.random_ratio(1, 4) {
                self.rng.random_range(1..=missing.len())
            } else {
                1
            };
            let batch: Vec<Value> = missing.drain(..count).collect();
            let revealed: Vec<Slot> = batch
                .iter()
                .flat_map(list_slots)
                .filter(|slot| unknown.remove(slot))
                .collect();
            let list_held = |cluster: &Cluster| -> Vec<Slot> {
                let is_held = |slot: &&Slot| {
                    cluster
                        .ledger
                        .read(|ledger| ledger.tables().grants().contains_key(&had[*slot]))
                };
                revealed.iter().filter(is_held).cloned().collect()
            };

            taken.extend(list_held(cluster));
            self.log.push(format!(
                "{:?} created",
                batch.iter().map(manifests::path).collect::<Vec<_>>()
            ));
            for object in batch {
                cluster.create(object);
            }
            cluster.run_for(3).await;
            // Watches of different kinds are not ordered.
            if count > 1 {
                taken.extend(list_held(cluster));
            }
        }
        taken
    }

    /// Returns the cluster, or what is wrong with it.
    async fn run_operation(
        &mut self,
        old: Cluster,
        operation: Operation,
    ) -> Result<Cluster, String> {
        let mut had = old.read_ips();
        self.generation += 1;
        self.log.push(format!("{operation:?} from {had:?}"));

        let mut transition = match operation {
            Operation::Import => self.begin_import(old).await,
            Operation::Recreate => self.begin_recreation(old, true).await,
            Operation::Vanish => self.begin_vanishing(old).await,
            Operation::EmptyLedger | Operation::OlderLedger => {
                self.begin_takeover(old, operation, &mut had).await
            }
            _ => self.begin_restore(old, operation).await,
        };
        if !matches!(
            operation,
            Operation::Recreate
                | Operation::Vanish
                | Operation::RestoreSnapshot
                | Operation::RestoreBoth
        ) {
            self.departed.clear();
        }

        // Without new static owners, only one that was displaced to the top before may lose its IP.
        let has_newcomers = operation != Operation::RestoreIntoLivePools;
        let mut taken = self
            .create_missing(&mut transition, &had, if has_newcomers { 4 } else { 0 })
            .await;
        taken.retain(|slot| has_newcomers || is_in_upper_half(had[slot]));

        let mut cluster = transition.cluster;
        cluster.run_for(40).await;
        // A Pod of the snapshot may run on an unknown Node, and its successor waits for that: R19.4.
        if cluster
            .ledger
            .read(|ledger| ledger.list_ips_of_lost_pods().next().is_some())
        {
            cluster.ledger.pass_time(90_000);
            cluster.run_for(5).await;
        }
        self.check_owners(&cluster, &had, &taken)?;

        // An IP is the owner's only if its next Pod gets it too. An Egress that waits for a taken
        // IP is given up.
        let has = cluster.read_ips();
        self.log.push("all Pods restart".to_owned());
        self.owners
            .retain(|owner| has.contains_key(&(owner.name.clone(), 0, Family::V4)));
        for object in cluster
            .list("Egress")
            .iter()
            .filter(|it| !has.contains_key(&list_slots(it)[0]))
        {
            cluster.delete(object).await;
        }
        for pod in cluster.list("Pod") {
            cluster.delete(&pod).await;
        }
        self.generation += 1;
        for owner in self.owners.iter().rev() {
            cluster.create(owner.manifest(self.generation));
        }
        cluster.run_for(30).await;

        let restarted = cluster.read_ips();
        match has
            .iter()
            .find(|(slot, ip)| restarted.get(*slot) != Some(*ip))
        {
            Some((slot, ip)) => Err(format!(
                "{slot:?} had {ip}, and has {:?} after a restart",
                restarted.get(slot)
            )),
            None => Ok(cluster),
        }
    }

    fn check_owners(
        &self,
        cluster: &Cluster,
        had: &BTreeMap<Slot, IpAddr>,
        taken: &BTreeSet<Slot>,
    ) -> Result<(), String> {
        let has = cluster.read_ips();
        let mut users = BTreeMap::from([(SERVICE_IP.to_owned(), "the Service".to_owned())]);
        for (slot, ip) in &has {
            let of_present = had
                .iter()
                .find(|(other, old)| *old == ip && *other != slot && !taken.contains(other));
            if let Some(other) = self.departed.get(ip).or(of_present.map(|(other, _)| other)) {
                return Err(format!("{slot:?} was given {ip}, which {other:?} had"));
            }
            if let Some(other) = users.insert(ip.to_string(), format!("{slot:?}")) {
                return Err(format!("{slot:?} and {other} both have {ip}"));
            }
        }

        for owner in &self.owners {
            let warnings = cluster.list_warnings(&owner.name);
            for slot in list_slots(&owner.manifest(0)) {
                let is_warned = |reason: &str, ips: &[&IpAddr]| {
                    warnings.iter().any(|(given, note)| {
                        given.contains(reason)
                            && ips.iter().all(|ip| note.contains(&ip.to_string()))
                    })
                };
                let is_right = match (had.get(&slot), has.get(&slot)) {
                    (None, now) => now.is_some(),
                    (Some(old), Some(now)) if old == now => {
                        !is_warned("Renumbered", &[now])
                            || taken.iter().any(|it| it.0 == owner.name)
                    }
                    (Some(old), Some(now)) => {
                        taken.contains(&slot) && is_warned("Renumbered", &[old, now])
                    }
                    (Some(old), None) => {
                        taken.contains(&slot)
                            && owner.kind == OwnerKind::Egress
                            && is_warned("", &[old])
                    }
                };
                if !is_right {
                    let old = had.get(&slot);
                    let now = has.get(&slot);
                    return Err(format!(
                        "{slot:?} of {owner:?} had {old:?} and has {now:?}, with {warnings:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn is_in_upper_half(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.octets()[3] > 50,
        IpAddr::V6(ip) => ip.octets()[15] > 50,
    }
}

fn new_ledger(order: AllocationOrder, generation: u32) -> InMemory {
    let ledger = InMemory::with_cluster_id(&format!("c{generation}"));
    ledger.apply(vec![
        Action::RaiseRules(RaiseRules { to: rules::NEWEST }),
        Action::PutAllocationOrder(order),
    ]);
    ledger
}

fn list_owned_objects(cluster: &Cluster) -> Vec<Value> {
    ["StatefulSet", "Pod", "IPAMClaim", "Egress"]
        .into_iter()
        .flat_map(|kind| cluster.list(kind))
        .filter(|object| !list_slots(object).is_empty())
        .collect()
}

/// Runs operations on a generated cluster. Returns what went wrong, after the steps that led to it.
async fn run_history(
    seed: u64,
    order: AllocationOrder,
    operations: &[Operation],
) -> Result<(), String> {
    let mut history = History {
        rng: StdRng::seed_from_u64(seed),
        order,
        is_varied: !seed.is_multiple_of(4),
        departed: BTreeMap::new(),
        needs: BTreeMap::new(),
        owners: Vec::new(),
        created: 0,
        generation: 0,
        log: Vec::new(),
    };
    let mut cluster = history.create_cluster().await;
    history
        .check_owners(&cluster, &BTreeMap::new(), &BTreeSet::new())
        .expect("all owners of a new cluster get IPs");

    for operation in operations {
        let result = history.run_operation(cluster, *operation).await;
        cluster = result.map_err(|fault| {
            format!("{}\nHOLDFAST_SEED={seed}: {fault}", history.log.join("\n"))
        })?;
    }
    Ok(())
}

/// The seeds of so many histories, unless the environment asks for others.
pub(super) fn list_seeds(count: u64) -> std::ops::Range<u64> {
    let read = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let first = read("HOLDFAST_SEED", 1);
    first..first + read("HOLDFAST_HISTORIES", count)
}

/// Each history has this operation, and then a random one.
async fn check_operation(first: Operation) {
    use Operation::{
        EmptyLedger, Import, OlderLedger, Recreate, RestoreBoth, RestoreIntoLivePools,
        RestoreObjects, RestoreSnapshot, Vanish,
    };
    let all = [
        RestoreSnapshot,
        RestoreObjects,
        RestoreBoth,
        Import,
        Recreate,
        EmptyLedger,
        OlderLedger,
        RestoreIntoLivePools,
        Vanish,
    ];

    let mut faults = Vec::new();
    for seed in list_seeds(choose_size(1, 10)) {
        let operations = [first, all[usize::try_from(seed).unwrap() % all.len()]];
        let needs_order = operations
            .iter()
            .any(|operation| matches!(operation, RestoreIntoLivePools | Vanish));
        let order = if needs_order || seed % 2 == 1 {
            AllocationOrder::ReuseLast
        } else {
            AllocationOrder::Lowest
        };
        faults.extend(run_history(seed, order, &operations).await.err());
    }
    assert!(
        faults.is_empty(),
        "{} histories fail:\n\n{}",
        faults.len(),
        faults.join("\n\n")
    );
}

#[tokio::test(start_paused = true)]
async fn owners_keep_their_ips_through_the_restore_of_a_snapshot() {
    check_operation(Operation::RestoreSnapshot).await;
}

/// Failure mode: "The objects are restored in a new cluster".
#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_through_a_restore_of_objects() {
    check_operation(Operation::RestoreObjects).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_through_a_restore_of_both() {
    check_operation(Operation::RestoreBoth).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_through_an_import() {
    check_operation(Operation::Import).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_through_a_recreation() {
    check_operation(Operation::Recreate).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_through_a_restore_into_live_pools() {
    check_operation(Operation::RestoreIntoLivePools).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_when_they_vanish() {
    check_operation(Operation::Vanish).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_when_an_empty_ledger_takes_over() {
    check_operation(Operation::EmptyLedger).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn owners_keep_their_ips_when_an_older_ledger_takes_over() {
    check_operation(Operation::OlderLedger).await;
}

#[tokio::test(start_paused = true)]
async fn the_order_lowest_gives_owners_each_others_ips() {
    for operation in [Operation::RestoreIntoLivePools, Operation::Vanish] {
        let mut is_seen = false;
        for seed in 1..=10 {
            let result = run_history(seed, AllocationOrder::Lowest, &[operation]).await;
            is_seen = result.is_err_and(|fault| fault.contains(" was given "));
            if is_seen {
                break;
            }
        }
        assert!(is_seen, "{operation:?}");
    }
}

/// In this history, a claim and its network are there before the pool that imports its VM.
#[tokio::test(start_paused = true)]
async fn a_claim_that_waits_for_its_pool_takes_over_the_imported_ip() {
    assert_eq!(
        run_history(104, AllocationOrder::Lowest, &[Operation::Import]).await,
        Ok(())
    );
}
