//! Mode `antrea`: other writers update `status.ipAddresses` concurrently, as Antrea's controller
//! and agents do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{
    Api, Fixture, Harness, Held, Kind, PATIENCE, PAUSE, Rows, entries, pool, range, reserved,
    run_of, set, set_up,
};
use kube::api::{DynamicObject, PostParams};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

/// Replicas in mode `antrea`, on an API server with Antrea's definitions.
async fn harness() -> (Harness, Kubelet) {
    let harness = Fixture::beside_antrea().await.start_group(&[]);
    let kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    (harness, kubelet)
}

/// The list of a pool.
fn list(pool: &Value) -> Vec<Value> {
    pool["status"]["ipAddresses"]
        .as_array()
        .cloned()
        .unwrap_or_default()
}

fn address(entry: &Value) -> &str {
    entry["ipAddress"].as_str().expect("an address")
}

/// Changes an entry as an agent does when it takes down a Pod of a StatefulSet.
fn take_down(entry: &mut Value) {
    entry["phase"] = "Reserved".into();
    entry["owner"]
        .as_object_mut()
        .expect("an owner")
        .remove("pod");
}

/// Reads a pool, changes its list and writes it over that version. Does so again if another writer
/// was faster.
async fn change(api: &Api, name: &str, mut change: impl FnMut(&mut Vec<Value>)) {
    let pools = api.of(Kind::IpPool, "");
    loop {
        let mut pool = pools.get(name).await.expect("is there");
        let mut list = pool.data["status"]["ipAddresses"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        change(&mut list);
        if write(api, name, &mut pool, list).await {
            return;
        }
    }
}

/// Writes the list over the version that was read. Returns whether no other writer was faster.
async fn write(api: &Api, name: &str, pool: &mut DynamicObject, list: Vec<Value>) -> bool {
    if !pool.data["status"].is_object() {
        pool.data["status"] = json!({});
    }
    pool.data["status"]["ipAddresses"] = list.into();
    let writer = PostParams {
        field_manager: Some("antrea-agent".into()),
        ..PostParams::default()
    };
    match api
        .of(Kind::IpPool, "")
        .replace_status(name, &writer, pool)
        .await
    {
        Ok(_) => true,
        Err(kube::Error::Api(status)) if status.code == 409 => false,
        Err(error) => panic!("{error}"),
    }
}

/// Another writer of the list.
struct Writer {
    api: Api,
    pool: &'static str,
    name: &'static str,
    dice: StdRng,
    /// The entries that this writer changed last, by address. Nobody else may change them.
    mine: BTreeMap<String, Value>,
    pods: u32,
    writes: u32,
    conflicts: u32,
}

impl Writer {
    fn start(
        api: &Api,
        pool: &'static str,
        name: &'static str,
        span: Duration,
    ) -> JoinHandle<Writer> {
        let seed = name
            .bytes()
            .fold(holdfast_test_support::seed(), |seed, byte| {
                seed.rotate_left(8) ^ u64::from(byte)
            });
        let mut writer = Writer {
            api: api.clone(),
            pool,
            name,
            dice: StdRng::seed_from_u64(seed),
            mine: BTreeMap::new(),
            pods: 0,
            writes: 0,
            conflicts: 0,
        };
        let end = Instant::now() + span;
        tokio::spawn(async move {
            // A busy machine needs longer for enough writes.
            while Instant::now() < end || (writer.writes <= 20 && Instant::now() < end + PATIENCE) {
                writer.turn().await;
            }
            writer
        })
    }

    async fn turn(&mut self) {
        let mut pool = self
            .api
            .of(Kind::IpPool, "")
            .get(self.pool)
            .await
            .expect("is there");
        let mut list = pool.data["status"]["ipAddresses"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        self.check(&list);
        let mut mine = self.mine.clone();
        let what = self.dice.random_range(0..10);
        match what {
            0..4 => self.allocate(&mut list, &mut mine),
            4..6 => self.release(&mut list, &mut mine),
            6..9 => self.set_one_up(&mut list, &mut mine),
            _ => self.take_one_down(&mut list, &mut mine),
        }
        if write(&self.api, self.pool, &mut pool, list).await {
            self.mine = mine;
            self.writes += 1;
        } else {
            self.conflicts += 1;
        }
    }

    /// Checks that all entries of this writer are unchanged, and that no address is listed twice.
    fn check(&self, list: &[Value]) {
        let mut there = BTreeMap::new();
        for entry in list {
            let twice = there.insert(address(entry), entry);
            assert!(
                twice.is_none(),
                "{}: {} is there twice: {list:#?}",
                self.name,
                address(entry)
            );
        }
        for (address, entry) in &self.mine {
            let now = there.get(address.as_str()).map(ToString::to_string);
            assert_eq!(now, Some(entry.to_string()), "{}: {address}", self.name);
        }
    }

    /// Sets up a Pod of no StatefulSet. It gets the lowest free address, as from Antrea's
    /// allocator, or any free one.
    fn allocate(&mut self, list: &mut Vec<Value>, mine: &mut BTreeMap<String, Value>) {
        let taken: BTreeSet<&str> = list.iter().map(address).collect();
        let free: Vec<String> = all_addresses()
            .into_iter()
            .filter(|it| !taken.contains(it.as_str()))
            .collect();
        let chosen = if self.dice.random() {
            free.first()
        } else {
            free.choose(&mut self.dice)
        };
        let Some(chosen) = chosen.filter(|_| mine.len() < 150) else {
            return;
        };
        self.pods += 1;
        let mut entry = json!({"ipAddress": chosen, "owner": {}});
        set_up(
            &mut entry,
            "others",
            &format!("{}-{}", self.name, self.pods),
            &format!("c{:032x}", self.pods),
        );
        mine.insert(chosen.clone(), entry.clone());
        let at = self.dice.random_range(0..=list.len());
        list.insert(at, entry);
    }

    fn release(&mut self, list: &mut Vec<Value>, mine: &mut BTreeMap<String, Value>) {
        let own: Vec<String> = mine
            .iter()
            .filter(|(_, entry)| entry["owner"]["statefulSet"].is_null())
            .map(|it| it.0.clone())
            .collect();
        if let Some(chosen) = own.choose(&mut self.dice) {
            mine.remove(chosen);
            list.retain(|entry| address(entry) != chosen);
        }
    }

    /// Sets up a Pod of a StatefulSet with the address that is reserved for it.
    fn set_one_up(&mut self, list: &mut [Value], mine: &mut BTreeMap<String, Value>) {
        let mut reserved: Vec<&mut Value> = list
            .iter_mut()
            .filter(|entry| entry["phase"] == "Reserved")
            .collect();
        if reserved.is_empty() {
            return;
        }
        let at = self.dice.random_range(0..reserved.len());
        let entry = &mut *reserved[at];
        let owner = entry["owner"]["statefulSet"].clone();
        let pod = format!(
            "{}-{}",
            owner["name"].as_str().expect("a name"),
            owner["index"]
        );
        self.pods += 1;
        set_up(
            entry,
            owner["namespace"].as_str().expect("a namespace"),
            &pod,
            &format!("s{:032x}", self.pods),
        );
        mine.insert(address(entry).to_owned(), entry.clone());
    }

    fn take_one_down(&mut self, list: &mut [Value], mine: &mut BTreeMap<String, Value>) {
        let up: Vec<String> = mine
            .iter()
            .filter(|(_, entry)| entry["owner"]["statefulSet"].is_object())
            .map(|it| it.0.clone())
            .collect();
        let Some(chosen) = up.choose(&mut self.dice) else {
            return;
        };
        mine.remove(chosen);
        list.iter_mut()
            .filter(|entry| address(entry) == chosen)
            .for_each(take_down);
    }
}

/// The addresses of the pool that has several writers.
fn all_addresses() -> Vec<String> {
    run_of("10.9.0.10", 700)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_writers_of_one_list_lose_no_entries() {
    let (harness, _kubelet) = harness().await;
    let space = harness.namespace("writers").await;
    let all = all_addresses();
    let pool = pool(
        "writers",
        &[range(&all[0], &all[all.len() - 1])],
        "10.9.0.1",
        16,
    );
    harness.api.create(Kind::IpPool, &pool).await;
    let span = Duration::from_secs(30);
    let writers = ["one", "two"].map(|name| Writer::start(&harness.api, "writers", name, span));
    let mut made = 0;
    let mut living = BTreeMap::<String, u32>::new();
    let mut dice = StdRng::seed_from_u64(4);
    while !writers.iter().all(JoinHandle::is_finished) {
        match dice.random_range(0..4) {
            0 | 1 if living.len() < 12 => {
                made += 1;
                let name = format!("set-{made}");
                let replicas = dice.random_range(1..8);
                harness
                    .api
                    .create(Kind::StatefulSet, &set(&space, &name, replicas, "writers"))
                    .await;
                living.insert(name, replicas);
            }
            2 | 1 => {
                if let Some((name, replicas)) = living.iter_mut().nth(dice.random_range(0..12)) {
                    *replicas = dice.random_range(0..10);
                    harness.scale(&space, name, *replicas).await;
                }
            }
            _ => {
                if let Some(name) = living.keys().nth(dice.random_range(0..12)).cloned() {
                    living.remove(&name);
                    harness.api.delete(Kind::StatefulSet, &space, &name).await;
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    let mut mine = BTreeMap::new();
    for writer in writers {
        let writer = writer.await.expect("nothing of its was lost");
        eprintln!(
            "writer {}: {} writes, {} conflicts",
            writer.name, writer.writes, writer.conflicts
        );
        assert!(writer.writes > 20, "{} writes", writer.writes);
        mine.extend(writer.mine);
    }
    eprintln!("{made} StatefulSets made, {} left", living.len());
    // The Pods of StatefulSets are taken down. The other entries stay as they are.
    change(&harness.api, "writers", |list| {
        let up = list
            .iter_mut()
            .filter(|entry| entry["owner"]["statefulSet"].is_object());
        up.filter(|entry| entry["owner"]["pod"].is_object())
            .for_each(take_down);
    })
    .await;
    mine.retain(|_, entry| entry["owner"]["statefulSet"].is_null());
    at_rest(&harness, &space, &living, &mine).await;
    harness.end().await;
}

/// Waits until the list has exactly the entries of the other writers and those that the ledger
/// holds for these StatefulSets.
async fn at_rest(
    harness: &Harness,
    space: &str,
    living: &BTreeMap<String, u32>,
    others: &BTreeMap<String, Value>,
) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let pool = harness
            .api
            .get(Kind::IpPool, "", "writers")
            .await
            .expect("is there");
        let rows = harness.rows().await;
        let mut found = Vec::new();
        for (name, replicas) in living {
            let there: BTreeSet<_> = entries(&pool, space, name)
                .into_iter()
                .map(|(index, ip, _)| (index, ip))
                .collect();
            let held = rows.addresses(space, name);
            let held: BTreeSet<_> = held
                .into_iter()
                .flat_map(|(ordinal, all)| {
                    all.into_iter()
                        .map(move |it| (u64::from(ordinal), it.to_string()))
                })
                .collect();
            let ordinals: BTreeSet<u64> = there.iter().map(|(index, _)| *index).collect();
            if there != held
                || !(0..u64::from(*replicas)).all(|ordinal| ordinals.contains(&ordinal))
            {
                found.push(format!(
                    "{name} of {replicas}: there {there:?}, held {held:?}"
                ));
            }
        }
        let all: Vec<Value> = list(&pool);
        let unowned = |entry: &&Value| {
            let set = entry["owner"]["statefulSet"]["name"].as_str();
            set.is_some_and(|set| !living.contains_key(set))
        };
        found.extend(
            all.iter()
                .filter(unowned)
                .map(|entry| format!("of nobody: {entry}")),
        );
        let mut missing = others.clone();
        for entry in all
            .iter()
            .filter(|entry| entry["owner"]["statefulSet"].is_null())
        {
            if missing.remove(address(entry)).as_ref() != Some(entry) {
                found.push(format!("changed: {entry}"));
            }
        }
        found.extend(missing.values().map(|entry| format!("lost: {entry}")));
        let there: BTreeSet<String> = all.iter().map(|entry| address(entry).to_owned()).collect();
        let held: BTreeSet<String> = rows.grants.keys().map(ToString::to_string).collect();
        if there.len() != all.len() || there != held {
            let differ: Vec<_> = there.symmetric_difference(&held).collect();
            found.push(format!(
                "{} entries, {} held: {differ:?}",
                all.len(),
                held.len()
            ));
        }
        if found.is_empty() {
            return;
        }
        let status = || harness.group.holdfast(&["status", "-o", "json"]).out;
        assert!(
            Instant::now() < deadline,
            "it does not come to rest: {found:#?}; {}",
            status()
        );
        tokio::time::sleep(PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_entries_of_running_pods_are_restored() {
    let (harness, _kubelet) = harness().await;
    let api = &harness.api;
    let space = harness.namespace("dropped").await;
    api.create(
        Kind::IpPool,
        &pool(
            "dropped",
            &[range("10.9.0.10", "10.9.0.30")],
            "10.9.0.1",
            16,
        ),
    )
    .await;
    api.create(Kind::StatefulSet, &set(&space, "web", 2, "dropped"))
        .await;
    harness
        .holds("dropped", (&space, "web"), 0, &run_of("10.9.0.10", 2))
        .await;
    harness.runs(&space, "web", 0..2).await;
    // The bridge writes what agents look for, and nothing else.
    let seen = api
        .get(Kind::IpPool, "", "dropped")
        .await
        .expect("is there");
    let expected: Vec<Value> = (0..2)
        .map(|at| reserved(&format!("10.9.0.1{at}"), &space, "web", at))
        .collect();
    assert_eq!(seen["status"], json!({"ipAddresses": expected}));
    change(api, "dropped", |list| {
        set_up(&mut list[0], &space, "web-0", "c0");
    })
    .await;
    let bound = |rows: &Rows| {
        rows.ordinals
            .iter()
            .filter(|((_, name, _), row)| row.pod.is_some() && name == "web")
            .count()
            == 2
    };
    harness.ledger("both Pods", bound).await;
    let mut as_it_was = expected.clone();
    set_up(&mut as_it_was[0], &space, "web-0", "c0");

    api.orphan(Kind::StatefulSet, &space, "web").await;
    api.until(Kind::StatefulSet, &space, "web", "an end", |it| {
        it.is_none()
    })
    .await;
    change(api, "dropped", Vec::clear).await;
    let back = |pool: Option<&Value>| pool.is_some_and(|pool| list(pool) == as_it_was);
    api.until(
        Kind::IpPool,
        "",
        "dropped",
        "the entries as they were",
        back,
    )
    .await;
    // A Pod is deleted, and its agent takes it down. Its StatefulSet is gone, so the entry is
    // removed.
    api.delete(Kind::Pod, &space, "web-0").await;
    api.until(Kind::Pod, &space, "web-0", "an end", |it| it.is_none())
        .await;
    change(api, "dropped", |list| list.iter_mut().for_each(take_down)).await;
    let one = |pool: Option<&Value>| pool.is_some_and(|pool| list(pool) == expected[1..]);
    api.until(Kind::IpPool, "", "dropped", "one entry", one)
        .await;
    api.delete(Kind::Pod, &space, "web-1").await;
    let none = |pool: Option<&Value>| pool.is_some_and(|pool| list(pool).is_empty());
    api.until(Kind::IpPool, "", "dropped", "no entry", none)
        .await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn earlier_reservations_of_antrea_controller_are_kept_and_taken_addresses_replaced() {
    let (mut harness, _kubelet) = harness().await;
    let space = harness.namespace("first").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("first", &[range("10.9.0.10", "10.9.0.99")], "10.9.0.1", 16),
        )
        .await;
    let theirs: Vec<Value> = (0..3)
        .map(|at| reserved(&format!("10.9.0.5{at}"), &space, "web", at))
        .collect();
    change(&harness.api, "first", |list| *list = theirs.clone()).await;
    let observed = |rows: &Rows| {
        rows.grants
            .values()
            .filter(|grant| matches!(&grant.held, Held::Other(_)))
            .count()
            == 3
    };
    harness.ledger("three observed", observed).await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 3, "first"))
        .await;
    let block = run_of("10.9.0.50", 3);
    let own = |rows: &Rows| {
        let held: Vec<_> = rows
            .addresses(&space, "web")
            .into_values()
            .flatten()
            .map(|it| it.to_string())
            .collect();
        held == block && rows.grants.len() == 3
    };
    harness.ledger("the block as its own", own).await;
    harness.runs(&space, "web", 0..3).await;
    let seen = harness
        .api
        .get(Kind::IpPool, "", "first")
        .await
        .expect("is there");
    assert_eq!(list(&seen), theirs);
    harness.scale(&space, "web", 4).await;
    harness
        .holds("first", (&space, "web"), 0, &run_of("10.9.0.50", 4))
        .await;

    // An agent takes the address that the ledger would give next.
    let mut taken = json!({"ipAddress": "10.9.0.54", "owner": {}});
    set_up(&mut taken, &space, "loose", "c");
    change(&harness.api, "first", |list| list.insert(0, taken.clone())).await;
    harness.scale(&space, "web", 5).await;
    let fifth = |pool: Option<&Value>| {
        pool.is_some_and(|pool| {
            entries(pool, &space, "web").iter().any(|it| it.0 == 4) && list(pool)[0] == taken
        })
    };
    harness
        .api
        .until(Kind::IpPool, "", "first", "a fifth", fifth)
        .await;
    // Entries that make no sense lead to an Event and change nothing.
    let odd = json!({"ipAddress": "10.9.0.300", "phase": "Allocated", "owner": {}});
    change(&harness.api, "first", |list| list.push(odd.clone())).await;
    let note = harness.event(Kind::IpPool, "first", "BadEntry").await;
    assert!(note.contains("10.9.0.300"), "{note}");
    harness.scale(&space, "web", 6).await;
    let sixth =
        |pool: Option<&Value>| pool.is_some_and(|pool| entries(pool, &space, "web").len() == 6);
    harness
        .api
        .until(Kind::IpPool, "", "first", "a sixth", sixth)
        .await;
    let seen = harness
        .api
        .get(Kind::IpPool, "", "first")
        .await
        .expect("is there");
    assert!(
        list(&seen).contains(&odd) && list(&seen)[0] == taken,
        "{seen:#?}"
    );
    // The mode refuses grants to named owners, and says why.
    let refused = harness.group.holdfast(&["grant", "vm", "--pool", "first"]);
    assert!(
        refused.code != 0 && refused.err.contains("antrea-controller drops"),
        "{refused:#?}"
    );
    let log = harness.log();
    assert!(
        !log.iter().any(|line| line.contains("panicked")),
        "{log:#?}"
    );
    harness.end().await;
}

/// An entry as an agent writes it for a Pod of no StatefulSet.
fn of_pod(address: &str, number: usize) -> Value {
    let mut entry = json!({"ipAddress": address, "owner": {}});
    set_up(
        &mut entry,
        "others",
        &format!("pod-{number}"),
        &format!("{number:064x}"),
    );
    entry
}

/// A StatefulSet whose entries do not fit into the list has no address that Antrea's agents know,
/// whatever the ledger holds. Its Reservation says so, and so does an Event.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reservation_is_granted_only_once_the_list_has_it() {
    let (harness, _kubelet) = harness().await;
    let space = harness.namespace("room").await;
    let all = run_of("10.9.0.10", 7_000);
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "room",
                &[range(&all[0], &all[all.len() - 1])],
                "10.9.0.1",
                16,
            ),
        )
        .await;
    let theirs: Vec<Value> = all
        .iter()
        .enumerate()
        .map(|(number, address)| of_pod(address, number))
        .collect();
    // There is room for some more entries, and not for a hundred.
    let mut room = (1 << 20) - 1_000;
    let fits = |entry: &&Value| {
        let size = entry.to_string().len() + 1;
        let fits = size <= room;
        room = usize::saturating_sub(room, size);
        fits
    };
    let count = theirs.iter().take_while(fits).count();
    assert!(count < 6_800, "{count}");
    change(&harness.api, "room", |list| {
        *list = theirs[..count].to_vec();
    })
    .await;
    harness
        .ledger("what others have", |rows| rows.grants.len() == count)
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 100, "room"))
        .await;
    harness
        .ledger("a reservation", |rows| {
            rows.addresses(&space, "web").len() == 100
        })
        .await;
    let told = harness.event(Kind::StatefulSet, "web", "Waiting").await;
    assert!(
        told.contains("100 addresses do not fit into the status of IPPool room"),
        "{told}"
    );
    let granted = |reservation: &Value| {
        let conditions = reservation["status"]["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        conditions
            .into_iter()
            .find(|it| it["type"] == "Granted")
            .unwrap_or_default()
    };
    let is_not =
        |it: &Value| granted(it)["status"] == "False" && granted(it)["reason"] == "NotListed";
    let shown = harness
        .reservation((&space, "web"), "what the agents know", is_not)
        .await;
    assert_eq!(shown["status"]["phase"], "Partial");
    assert!(
        told.ends_with(granted(&shown)["message"].as_str().expect("text")),
        "{told} {shown:#}"
    );
    // One that fits is there, and says so.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "small", 2, "room"))
        .await;
    let is_granted =
        |it: &Value| it["status"]["phase"] == "Granted" && granted(it)["status"] == "True";
    harness
        .reservation((&space, "small"), "its addresses", is_granted)
        .await;
    let pool = harness
        .api
        .get(Kind::IpPool, "", "room")
        .await
        .expect("is there");
    assert_eq!(
        (
            entries(&pool, &space, "small").len(),
            entries(&pool, &space, "web").len()
        ),
        (2, 0)
    );
    // Others release some, and the entries fit.
    change(&harness.api, "room", |list| drop(list.drain(..1_000))).await;
    harness
        .reservation((&space, "web"), "its addresses", is_granted)
        .await;
    harness
        .event(Kind::StatefulSet, "web", "NoLongerWaiting")
        .await;
    let pool = harness
        .api
        .get(Kind::IpPool, "", "room")
        .await
        .expect("is there");
    assert_eq!(entries(&pool, &space, "web").len(), 100);
    harness.end().await;
}

/// Each change of a long list by an agent puts only that change into the ledger's log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_gives_one_address_does_not_fill_the_log() {
    const CHANGES: usize = 20;
    let (harness, _kubelet) = harness().await;
    let all = run_of("10.9.0.10", 3_100);
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "long",
                &[range(&all[0], &all[all.len() - 1])],
                "10.9.0.1",
                16,
            ),
        )
        .await;
    let entries: Vec<Value> = all
        .iter()
        .enumerate()
        .map(|(number, address)| of_pod(address, number))
        .collect();
    change(&harness.api, "long", |list| {
        *list = entries[..3_000].to_vec();
    })
    .await;
    let held = |count: usize| move |rows: &Rows| rows.grants.len() == count;
    harness.ledger("a long list", held(3_000)).await;
    let log = || {
        let files =
            std::fs::read_dir(harness.group.data(0).join("log")).expect("a replica has one");
        files
            .map(|file| file.expect("a file").metadata().expect("is there").len())
            .sum::<u64>()
    };
    let before = log();
    for entry in &entries[3_000..3_000 + CHANGES] {
        change(&harness.api, "long", |list| list.push(entry.clone())).await;
        let count = harness
            .api
            .get(Kind::IpPool, "", "long")
            .await
            .map(|pool| list(&pool).len())
            .expect("is there");
        harness.ledger("one more", held(count)).await;
    }
    let grown = log() - before;
    // The whole list, with an address and an owner for each entry, has at least 20 bytes an entry.
    assert!(grown < (3_000 * 20 * CHANGES / 10) as u64, "{grown} bytes");
    harness.end().await;
}

#[test]
fn the_overlay_applies_under_strict_validation() {
    let control_plane = holdfast_e2e::control_plane::control_plane();
    control_plane.apply_base();
    let overlay = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/antrea");
    let apply = [
        "apply",
        "--server-side",
        "--dry-run=server",
        "--validate=strict",
        "-k",
        overlay,
        "-o",
        "json",
    ];
    let applied = control_plane.kubectl(&apply).expect(0).json();
    let objects = applied["items"].as_array().expect("objects");
    let kinds: BTreeSet<&str> = objects
        .iter()
        .filter_map(|it| it["kind"].as_str())
        .collect();
    assert!(
        !kinds.contains("CustomResourceDefinition") && kinds.contains("PodDisruptionBudget"),
        "{kinds:?}"
    );
    let replicas = objects
        .iter()
        .find(|it| it["kind"] == "StatefulSet")
        .expect("replicas");
    let options = replicas["spec"]["template"]["spec"]["containers"][0]["env"]
        .as_array()
        .expect("options");
    assert!(
        options.contains(&json!({"name": "HOLDFAST_KUBERNETES", "value": "antrea"})),
        "{options:#?}"
    );
    // Whoever may apply the base of mode `standalone` may apply this overlay, too.
    let rules = |objects: &[Value]| {
        let role = objects
            .iter()
            .find(|it| it["kind"] == "ClusterRole")
            .expect("rights")
            .clone();
        let mut rights = BTreeSet::new();
        for rule in role["rules"].as_array().expect("rules") {
            let each = |field: &str| rule[field].as_array().expect("a list").clone();
            for resource in each("resources") {
                rights.extend(
                    each("verbs")
                        .into_iter()
                        .map(|verb| format!("{} {resource} {verb}", rule["apiGroups"])),
                );
            }
        }
        rights
    };
    let base = control_plane
        .kubectl(&["get", "clusterrole/holdfast", "-o", "json"])
        .expect(0)
        .json();
    let fewer = rules(objects);
    let all = rules(&[base]);
    assert!(
        fewer.is_subset(&all) && fewer.len() < all.len(),
        "{fewer:#?}"
    );
}
