//! Floating IPs.

use holdfast_statemachine::command::{DeletePool, Drain, Labels, PutPool, ReserveSpec};
use holdfast_statemachine::floating::{Float, Obstacle};
use holdfast_statemachine::row::PoolOptions;
use holdfast_statemachine::set_aside::{PodIdentity, QUARANTINE_PERIOD};
use holdfast_statemachine::{Action, Adopt, Key, Ledger, Mode, Row};

use super::returning::delete_pod;
use crate::fixture::{
    Fixture, attach, external, ip, on_both, pool, put_node, raise_rules, set, spec,
};
use crate::machine::Machine;

on_both!(
    an_adoption_grants_only_a_requested_floating_ip,
    a_floating_ip_follows_its_pod,
    an_upgrade_and_an_undo_leave_a_pod_its_floating_ip,
    an_undo_restores_the_address_that_the_pod_has,
    a_reservation_waits_for_an_heir_instead_of_its_next_pool,
    a_pod_waits_for_the_pool_that_it_names,
    a_template_takes_over_what_its_pod_asked_for_first,
    a_direct_grant_skips_the_pools_of_other_nodes,
    a_renamed_pool_inherits_once_it_admits_the_namespace,
    the_older_pod_of_an_identity_keeps_its_floating_ip,
    a_freed_floating_ip_stays_in_its_namespace,
    a_quarantined_ip_outside_the_pool_is_waited_for,
    a_quarantine_and_a_cool_down_follow_each_other
);

pub const SET: &str = "s@floating_ip";

pub fn put_floating_pool(range: &str, is_floating: bool) -> Action {
    let options = PoolOptions {
        is_floating,
        ..PoolOptions::default()
    };
    let mut put = pool(external("x"), "", &[range]);
    put.uid = "u1".into();
    Action::PutPool {
        put,
        exclude: Vec::new(),
        options,
    }
}

/// `s-N` has an ordinal, and any other Pod the identity `main`.
pub fn float(name: &str, uid: &str, node: &str) -> Float {
    let mut float = Float::default();
    float.pod.namespace = set(SET).namespace;
    float.pod.name = name.into();
    float.pod.uid = uid.into();
    float.pod.ordinal = name
        .strip_prefix("s-")
        .map(|ordinal| (set(SET), ordinal.parse().unwrap()));
    float.identity = float
        .pod
        .ordinal
        .is_none()
        .then(|| PodIdentity::new("main".into(), 5_000));
    float.pools = vec!["x".into()];
    float.node = Some(node.into());
    float
}

fn fixture<M: Machine>(is_floating: bool) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(5));
    fixture.node(put_node("a"));
    fixture.node(put_node("b"));
    fixture.act(put_floating_pool("1.1.1.1-1.1.1.9", is_floating));
    fixture
}

fn find_node<M: Machine>(fixture: &Fixture<M>, uid: &str) -> Option<String> {
    let Row::Floating(row) = fixture.row(&Key::Floating(uid.into()))? else {
        panic!("its key is of this kind")
    };
    Some(row.node.to_string())
}

/// R29.1 to R29.4, R29.6, R29.7
fn a_floating_ip_follows_its_pod<M: Machine>() {
    let mut fixture = fixture::<M>(false);
    fixture.reserve(SET, spec(2, &["x"]));
    assert!(fixture.addresses(SET).is_empty());
    fixture.act(put_floating_pool("1.1.1.1-1.1.1.9", true));
    assert_eq!(fixture.addresses(SET), ["0 1.1.1.1", "1 1.1.1.2"]);

    fixture.act(Action::Float(float("s-0", "old", "a")));
    fixture.act(Action::Drain(Drain {
        node: "a".into(),
        force: false,
    }));
    assert_eq!(find_node(&fixture, "old").as_deref(), Some("a"));

    fixture.act(Action::Float(float("s-0", "new", "b")));
    assert_eq!(find_node(&fixture, "old"), None);
    assert_eq!(find_node(&fixture, "new").as_deref(), Some("b"));
}

/// R29.5
fn the_older_pod_of_an_identity_keeps_its_floating_ip<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.act(Action::Float(float("pg1", "old", "a")));
    assert_eq!(
        fixture
            .attempt(Action::Float(float("pg2", "new", "b")))
            .unwrap_err()
            .code(),
        "OtherPod"
    );

    fixture.act(delete_pod(&attach("a", "c", "pg1", "old")));
    fixture.act(Action::Float(float("pg2", "new", "b")));
    let Some(Row::Grant(grant)) = fixture.row(&Key::Grant([1, 1, 1, 1].into())) else {
        panic!("it is held")
    };
    assert!(grant.holder.to_string().contains("pg2"));
    assert_eq!(find_node(&fixture, "old"), None);
}

/// R29.4, R29.5
fn an_adoption_grants_only_a_requested_floating_ip<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    let mut request = float("s-0", "u", "a");
    request.pod.ordinal = None;
    let refused = fixture.attempt(Action::Float(request.clone()));
    assert_eq!(refused.unwrap_err().code(), "NotAdopted");

    request.addresses = vec![[1, 1, 1, 5].into()];
    fixture.act(Action::Float(request));
    fixture.act(Action::Float(float("s-0", "u", "a")));
    assert_eq!(find_node(&fixture, "u").as_deref(), Some("a"));

    fixture.act(Action::Adopt(Adopt::End));
    fixture.reserve(SET, spec(2, &["x"]));
    assert_eq!(fixture.addresses(SET), ["0 1.1.1.5", "1 1.1.1.6"]);
}

/// R29.8, R29.9
#[test]
fn the_newest_floating_ip_of_a_full_node_waits() {
    let mut fixture = fixture::<Ledger>(true);
    fixture.act(put_floating_pool("1.1.1.1-1.1.2.9", true));
    fixture.reserve(SET, spec(256, &["x"]));
    for ordinal in (0..256).rev() {
        fixture.act(Action::Float(float(
            &format!("s-{ordinal}"),
            &ordinal.to_string(),
            "a",
        )));
    }
    let list_waiting = |ledger: &Ledger| -> Vec<_> {
        ledger
            .list_floating_ips()
            .iter()
            .filter_map(|ip| Some((ip.uid.to_string(), ip.obstacle?)))
            .collect()
    };
    assert_eq!(
        list_waiting(&fixture.machine),
        [("0".to_owned(), Obstacle::AtCapacity)]
    );

    fixture.act(put_floating_pool("1.1.1.1-1.1.2.9", false));
    assert_eq!(list_waiting(&fixture.machine).len(), 256);
}

fn list_ips<M: Machine>(fixture: &Fixture<M>) -> Vec<String> {
    let ledger = Ledger::from_rows(fixture.machine.rows()).unwrap();
    let all = ledger.list_floating_ips().into_iter();
    all.map(|ip| format!("{} {} {}", ip.uid, ip.address, ip.pool.name))
        .collect()
}

/// The floating pool `y`, for Nodes and Namespaces with these labels.
fn put_second_pool(range: &str, nodes: Labels, namespaces: Labels) -> Action {
    let options = PoolOptions {
        is_floating: true,
        ..PoolOptions::default()
    };

    let mut put = pool(external("y"), "", &[range]);
    put.node_selector.match_labels = nodes;
    put.tenants.namespaces.match_labels = namespaces;
    Action::PutPool {
        put,
        exclude: Vec::new(),
        options,
    }
}

/// R29.10, R29.15
fn an_upgrade_and_an_undo_leave_a_pod_its_floating_ip<M: Machine>() {
    let fix = |address| ReserveSpec {
        fixed: vec![ip(address)],
        rolled_out: false,
        ..spec(1, &["x"])
    };
    let mut fixture = fixture::<M>(true);
    fixture.reserve(SET, fix("1.1.1.1"));
    fixture.act(Action::Float(float("s-0", "u", "a")));
    fixture.reserve(SET, fix("1.1.1.5"));

    fixture.act(raise_rules(6));
    assert_eq!(list_ips(&fixture), ["u 1.1.1.1 x"]);

    fixture.reserve(SET, fix("1.1.1.1"));
    assert_eq!(list_ips(&fixture), ["u 1.1.1.1 x"]);
}

fn roll_out_fixed(addresses: &[&str]) -> ReserveSpec {
    ReserveSpec {
        fixed: addresses.iter().map(|address| ip(address)).collect(),
        rolled_out: false,
        ..spec(2, &["x"])
    }
}

/// R29.19
fn an_undo_restores_the_address_that_the_pod_has<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.act(raise_rules(6));
    fixture.reserve(SET, spec(2, &["x"]));
    fixture.act(Action::Float(float("s-0", "u", "a")));

    fixture.reserve(SET, roll_out_fixed(&["1.1.1.5", "1.1.1.6"]));
    fixture.reserve(SET, spec(2, &["x"]));
    assert_eq!(fixture.addresses(SET), ["0 1.1.1.1", "1 1.1.1.6"]);
}

/// R29.20
fn a_reservation_waits_for_an_heir_instead_of_its_next_pool<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    let options = PoolOptions {
        is_floating: true,
        ..PoolOptions::default()
    };
    let fallback = pool(external("z"), "", &["1.1.2.1-1.1.2.9"]);
    fixture.act(raise_rules(6));
    fixture.act(Action::PutPool {
        put: fallback,
        exclude: Vec::new(),
        options,
    });
    fixture.reserve(SET, spec(1, &["x", "z"]));

    fixture.act(put_second_pool(
        "1.1.1.1-1.1.1.9",
        Labels::new(),
        Labels::new(),
    ));
    fixture.reserve(SET, spec(2, &["y", "z"]));
    fixture.act(Action::DeletePool(DeletePool {
        pool: external("x"),
        uid: "u1".into(),
    }));
    assert_eq!(fixture.addresses(SET), ["0 1.1.1.1", "1 1.1.1.2"]);
}

/// R29.11, R29.12
fn a_pod_waits_for_the_pool_that_it_names<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.act(raise_rules(6));
    fixture.reserve(SET, spec(1, &["x"]));
    fixture.reserve(SET, spec(1, &["y"]));

    let mut request = float("s-0", "u", "a");
    request.pools = vec!["y".into()];
    fixture.act(Action::Float(request.clone()));
    assert!(list_ips(&fixture).is_empty());

    fixture.act(put_second_pool(
        "1.1.2.1-1.1.2.9",
        Labels::new(),
        Labels::new(),
    ));
    fixture.act(Action::Float(request));
    assert_eq!(list_ips(&fixture), ["u 1.1.2.1 y"]);
}

/// R29.12
fn a_template_takes_over_what_its_pod_asked_for_first<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.act(raise_rules(6));
    fixture.act(Action::Float(float("s-1", "u", "a")));
    assert_eq!(list_ips(&fixture), ["u 1.1.1.1 x"]);

    fixture.reserve(SET, spec(2, &["x"]));
    assert_eq!(fixture.addresses(SET), ["0 1.1.1.2", "1 1.1.1.1"]);
}

/// R29.13
fn a_direct_grant_skips_the_pools_of_other_nodes<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.act(raise_rules(6));
    let rack = Labels::from([("rack".into(), "far".into())]);
    fixture.act(put_second_pool("1.1.2.1-1.1.2.9", rack, Labels::new()));

    let mut request = float("pg", "u", "a");
    request.pools = vec!["y".into()];
    let refused = fixture.attempt(Action::Float(request.clone()));
    assert_eq!(refused.unwrap_err().code(), "Malformed");

    request.pools.push("x".into());
    let node = request.node.take();
    assert!(!fixture.act(Action::Float(request.clone())).changed);

    request.node = node;
    fixture.act(Action::Float(request));
    assert_eq!(list_ips(&fixture), ["u 1.1.1.1 x"]);
}

/// R29.16 to R29.18
fn a_renamed_pool_inherits_once_it_admits_the_namespace<M: Machine>() {
    let team = |name: &str| Labels::from([("team".into(), name.into())]);
    let mut fixture = fixture::<M>(true);
    fixture.act(raise_rules(6));
    let mut request = float("pg", "u", "a");
    request.pod.namespace_labels = team("web");
    fixture.act(Action::Float(request.clone()));

    fixture.act(put_second_pool(
        "1.1.1.1-1.1.1.9",
        Labels::new(),
        team("db"),
    ));
    fixture.act(Action::DeletePool(DeletePool {
        pool: external("x"),
        uid: "u1".into(),
    }));
    assert_eq!(list_ips(&fixture), ["u 1.1.1.1 x"]);

    request.pod.namespace_labels = team("db");
    fixture.act(Action::Float(request));
    assert_eq!(list_ips(&fixture), ["u 1.1.1.1 y"]);

    let mut admitted = spec(1, &["y"]);
    admitted.namespace_labels = team("db");
    fixture.reserve(SET, admitted);
    assert_eq!(fixture.addresses(SET), ["0 1.1.1.2"]);
}

/// A Pod without an identity.
fn single(namespace: &str, name: &str) -> Float {
    let mut request = float(name, name, "a");
    request.pod.namespace = namespace.into();
    request.identity = None;
    request
}

/// The Pod `default/first` has just freed the pool's only IP.
fn freed<M: Machine>(version: u32, cool_down: u64, strict: bool) -> Fixture<M> {
    let mut fixture = fixture::<M>(true);
    fixture.act(raise_rules(version));
    let options = PoolOptions {
        is_floating: true,
        ..PoolOptions::default()
    };
    let put = PutPool {
        uid: "u1".into(),
        cool_down,
        strict,
        ..pool(external("x"), "", &["1.1.1.1-1.1.1.1"])
    };
    fixture.act(Action::PutPool {
        put,
        exclude: Vec::new(),
        options,
    });

    fixture.act(Action::Float(single(&set(SET).namespace, "first")));
    fixture.act(delete_pod(&attach("a", "c", "first", "first")));
    assert!(list_ips(&fixture).is_empty());
    fixture
}

/// R29.22, R29.23
fn a_freed_floating_ip_stays_in_its_namespace<M: Machine>() {
    let stranger = || Action::Float(single("other", "stranger"));
    assert!(freed::<M>(6, 0, false).attempt(stranger()).is_ok());

    let mut fixture = freed::<M>(7, 0, false);
    fixture.after(QUARANTINE_PERIOD - 1);
    assert_eq!(
        fixture.attempt(stranger()).unwrap_err().code(),
        "PoolExhausted"
    );
    fixture.after(1);
    fixture.act(stranger());
    assert_eq!(list_ips(&fixture), ["stranger 1.1.1.1 x"]);

    let mut fixture = freed::<M>(7, 0, false);
    fixture.act(Action::Float(single(&set(SET).namespace, "second")));
    assert_eq!(list_ips(&fixture), ["second 1.1.1.1 x"]);
}

/// R29.24
fn a_quarantine_and_a_cool_down_follow_each_other<M: Machine>() {
    let describe = |fixture: &Fixture<M>| match fixture.row(&Key::Cooling(ip("1.1.1.1")))? {
        Row::Cooling(row) => Some((row.until? - row.since, row.strict)),
        _ => None,
    };

    let mut fixture = freed::<M>(7, 1_000, true);
    assert_eq!(describe(&fixture), Some((1_000, true)));
    fixture.after(1_000);
    assert_eq!(describe(&fixture), Some((QUARANTINE_PERIOD, true)));
    fixture.after(QUARANTINE_PERIOD - 1_000);
    assert_eq!(describe(&fixture), None);

    let mut fixture = freed::<M>(7, 600_000, false);
    assert_eq!(describe(&fixture), Some((QUARANTINE_PERIOD, true)));
    fixture.after(QUARANTINE_PERIOD);
    assert_eq!(describe(&fixture), Some((600_000, false)));
}

/// R29.23
fn a_quarantined_ip_outside_the_pool_is_waited_for<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.act(raise_rules(7));
    let fixed = |address| ReserveSpec {
        fixed: vec![ip(address)],
        ..spec(1, &["x"])
    };
    fixture.reserve(SET, fixed("1.1.1.1"));
    fixture.act(put_floating_pool("1.1.2.1-1.1.2.9", true));
    fixture.reserve(SET, fixed("1.1.2.1"));

    let back = fixture.reserve(SET, fixed("1.1.1.1"));
    assert_eq!(back.waiting[0].code(), "AddressOutside");

    fixture.act(put_floating_pool("1.1.1.1-1.1.1.9", true));
    assert_eq!(fixture.addresses(SET), ["0 1.1.1.1"]);
}
