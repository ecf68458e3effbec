//! The order `reuse-last`, and what else cluster version 5 knows of previous owners.

use holdfast_statemachine::address::offset;
use holdfast_statemachine::address_user::{AddressUser, UserKind, Withhold};
use holdfast_statemachine::attachment::Decline;
use holdfast_statemachine::command::{Contiguity, PutPool, ReserveSpec, Tenants};
use holdfast_statemachine::remembered::PER_NAMESPACE_MAX;
use holdfast_statemachine::row::{AllocationOrder, Holder, PoolOptions, SetAsideReason};
use holdfast_statemachine::set_aside::{RETURN_PERIOD, SetAside};
use holdfast_statemachine::{Action, Adopt, Key, Ledger, Mode, Range, Row};

use super::returning::{delete_pod, for_ordinal, holder_of, retained};
use crate::fixture::{
    Fixture, attach, chosen_from, detach, external, ip, ip_pool, on_both, pool, put_agent,
    put_egress, put_node, raise_rules, spec,
};
use crate::machine::Machine;

on_both!(
    a_freed_address_is_the_last_to_be_given_away,
    the_memory_ends_after_seven_days,
    any_owner_s_freed_address_comes_after_the_unused_ones,
    contiguity_and_headroom_go_before_the_memory,
    an_identity_and_an_egress_return,
    a_pool_overrides_the_order,
    bystanders_and_displaced_owners_begin_at_the_top,
    a_record_yields_to_headroom_and_contiguity,
    a_block_grows_through_a_record_that_it_was_promised,
    the_records_of_a_namespace_share_its_quota,
    an_owner_waits_for_an_address_that_it_has_used,
    a_service_cannot_keep_an_owner_from_its_address,
    a_reported_address_goes_to_no_other_pod,
    a_restored_ledger_allocates_nothing_until_its_agents_have_reported,
    a_reopened_adoption_stops_allocation,
);

fn pool_p() -> PutPool {
    pool(ip_pool("p"), "10.0.0.1/27", &["10.0.0.10-10.0.0.25"])
}

fn fixture<M: Machine>(order: AllocationOrder) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(5));
    fixture.act(Action::PutAllocationOrder(order));
    fixture.node(put_node("a"));
    fixture.act(put_agent("a", "m1", "b1"));
    fixture.pool(pool_p());
    fixture
}

/// Returns the last bytes of its addresses, by ordinal.
fn reserve<M: Machine>(fixture: &mut Fixture<M>, name: &str, spec: ReserveSpec) -> Vec<u8> {
    fixture.reserve(name, spec);
    fixture
        .addresses(name)
        .iter()
        .map(|text| text.rsplit('.').next().unwrap().parse().unwrap())
        .collect()
}

fn replicas(count: u32) -> ReserveSpec {
    spec(count, &["p"])
}

fn block_of(count: u32) -> ReserveSpec {
    ReserveSpec {
        contiguity: Contiguity::Required,
        ..replicas(count)
    }
}

fn record(name: &str, last_bytes: &[u8]) -> Action {
    let items = last_bytes
        .iter()
        .zip(0..)
        .map(|(last, ordinal)| for_ordinal(&format!("10.0.0.{last}"), name, ordinal));
    Action::SetAside(SetAsideReason::Record, items.collect())
}

/// R28.4, R28.7, R28.8
fn a_freed_address_is_the_last_to_be_given_away<M: Machine>() {
    for (order, of_guest, of_s) in [
        (AllocationOrder::ReuseLast, [12, 13], [10, 11]),
        (AllocationOrder::Lowest, [10, 11], [12, 13]),
    ] {
        let mut fixture = fixture::<M>(order);
        fixture.reserve("s", replicas(2));
        fixture.release_set("s");

        assert_eq!(reserve(&mut fixture, "guest", replicas(2)), of_guest);
        assert_eq!(reserve(&mut fixture, "s", replicas(2)), of_s);
    }
}

/// R28.5
fn the_memory_ends_after_seven_days<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::ReuseLast);
    fixture.reserve("s", replicas(1));
    fixture.release_set("s");

    fixture.after(RETURN_PERIOD - 1);
    assert_eq!(reserve(&mut fixture, "early", replicas(1)), [11]);
    fixture.after(1);
    assert_eq!(reserve(&mut fixture, "late", replicas(1)), [10]);
}

/// R28.8
fn contiguity_and_headroom_go_before_the_memory<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::ReuseLast);
    fixture.pool(PutPool {
        strict: true,
        cool_down: 1_000,
        ..pool_p()
    });
    fixture.reserve("growing", replicas(1));
    fixture.reserve("gone", replicas(4));
    fixture.reserve(
        "roomy",
        ReserveSpec {
            headroom: 7,
            ..replicas(1)
        },
    );
    fixture.hold("p", &["10.0.0.24"]);
    fixture.release_set("gone");
    fixture.after(1_000);

    assert_eq!(reserve(&mut fixture, "growing", replicas(2)), [10, 11]);
    assert_eq!(reserve(&mut fixture, "block", replicas(2)), [12, 13]);
    assert_eq!(reserve(&mut fixture, "scattered", replicas(2)), [23, 25]);
    assert_eq!(reserve(&mut fixture, "last", replicas(1)), [14]);
}

/// R28.3, R28.4, R27.16
fn an_identity_and_an_egress_return<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::ReuseLast);
    let first = attach("a", "c1", "db-x", "u1");
    fixture.entry(vec![retained(&first), detach(&first), delete_pod(&first)]);
    assert_eq!(
        fixture.row(&Key::Reason(ip("10.0.0.10"))),
        Some(Row::Reason(SetAsideReason::Retention))
    );

    fixture.after(5_000);
    fixture.after(RETURN_PERIOD - 1);
    assert_eq!(reserve(&mut fixture, "guest", replicas(1)), [11]);
    fixture.act(retained(&attach("a", "c2", "db-y", "u2")));
    assert_eq!(holder_of(&fixture, "10.0.0.10"), "Pod n/db-y");

    fixture.pool(pool(external("x"), "", &["1.1.1.1-1.1.1.9"]));
    fixture.egress(put_egress("bank", 1, vec![chosen_from("x")]));
    fixture.delete_egress("bank");
    for name in ["guest", "bank"] {
        fixture.egress(put_egress(name, 2, vec![chosen_from("x")]));
    }
    assert_eq!(fixture.egress_addresses("bank"), ["1.1.1.1"]);
}

/// R28.1, R28.2
fn a_pool_overrides_the_order<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::Lowest);
    fixture.reserve("s", replicas(1));
    fixture.release_set("s");

    let options = PoolOptions {
        allocation_order: Some(AllocationOrder::ReuseLast),
        ..PoolOptions::default()
    };
    let with_order = Action::PutPool {
        put: pool_p(),
        exclude: Vec::new(),
        options,
    };
    assert!(fixture.act(with_order.clone()).changed);
    assert_eq!(reserve(&mut fixture, "t", replicas(1)), [11]);
    fixture.pool(pool_p());
    assert_eq!(reserve(&mut fixture, "u", replicas(1)), [10]);

    assert_eq!(Fixture::<M>::new().refusal(with_order), "NotYet");
}

/// R28.9, R28.10
fn bystanders_and_displaced_owners_begin_at_the_top<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::ReuseLast);
    fixture.act(Action::Attach(attach("a", "c1", "velero", "u1")));
    assert_eq!(holder_of(&fixture, "10.0.0.23"), "Pod n/velero");

    fixture.hold("p", &["10.0.0.10"]);
    fixture.act(record("db", &[10, 11]));
    assert_eq!(reserve(&mut fixture, "db", replicas(2)), [22, 11]);

    fixture.reserve("rest", replicas(10));
    fixture.act(Action::Attach(attach("a", "c2", "late", "u2")));
    assert_eq!(holder_of(&fixture, "10.0.0.25"), "Pod n/late");
}

/// R28.11
fn any_owner_s_freed_address_comes_after_the_unused_ones<M: Machine>() {
    for (version, expected) in [(6, "10.0.0.23"), (7, "10.0.0.22")] {
        let mut fixture = fixture::<M>(AllocationOrder::ReuseLast);
        fixture.act(raise_rules(version));
        let first = attach("a", "c1", "first", "u1");
        fixture.act(Action::Attach(first.clone()));
        fixture.entry(vec![detach(&first), delete_pod(&first)]);

        fixture.act(Action::Attach(attach("a", "c2", "second", "u2")));
        assert_eq!(holder_of(&fixture, expected), "Pod n/second");
    }
}

/// R27.17, R27.18, R27.21
fn a_record_yields_to_headroom_and_contiguity<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::Lowest);
    fixture.reserve(
        "payments",
        ReserveSpec {
            headroom: 2,
            ..replicas(1)
        },
    );

    fixture.act(record("cache", &[12, 13]));
    assert_eq!(reserve(&mut fixture, "cache", block_of(2)), [13, 14]);
    fixture.act(record("split", &[20, 18]));
    assert_eq!(reserve(&mut fixture, "split", block_of(2)), [15, 16]);
    fixture.act(record("grown", &[22, 23]));
    assert_eq!(reserve(&mut fixture, "grown", block_of(3)), [22, 23, 24]);

    fixture.act(record("grown", &[22, 23, 24, 19]));
    assert_eq!(
        reserve(&mut fixture, "grown", block_of(4)),
        [22, 23, 24, 25]
    );
}

/// R27.20
fn a_block_grows_through_a_record_that_it_was_promised<M: Machine>() {
    for (grown, expected) in [
        (block_of(2), [10, 11]),
        (
            ReserveSpec {
                headroom: 1,
                ..replicas(2)
            },
            [10, 11],
        ),
        (replicas(2), [10, 12]),
    ] {
        let mut fixture = fixture::<M>(AllocationOrder::Lowest);
        fixture.reserve("s", replicas(1));
        fixture.act(record("other", &[11]));
        assert_eq!(reserve(&mut fixture, "s", grown), expected);
    }
}

/// R27.19
fn the_records_of_a_namespace_share_its_quota<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::Lowest);
    fixture.pool(PutPool {
        tenants: Tenants {
            quota: Some(2),
            ..Tenants::default()
        },
        ..pool_p()
    });

    assert!(fixture.act(record("s", &[10, 11])).changed);
    assert!(!fixture.act(record("t", &[12])).changed);
}

/// R25.18, R25.19, R25.20
fn an_owner_waits_for_an_address_that_it_has_used<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::Lowest);
    let decline = |fixture: &mut Fixture<M>, name: &str, address: &str| {
        fixture.bind(name, 0, name, &["p"]);
        let pod = attach("a", "c", &format!("{name}-0"), name).pod;
        fixture.act(Action::Decline(Decline {
            node: "a".into(),
            pod,
            address: ip(address),
            mac: "printer".into(),
        }));
        reserve(fixture, name, replicas(1))
    };

    fixture.reserve("s", replicas(1));
    assert_eq!(
        decline(&mut fixture, "s", "10.0.0.10"),
        [11],
        "a new ordinal moves on"
    );

    let Some(Row::Grant(grant)) = fixture.row(&Key::Grant(ip("10.0.0.11"))) else {
        panic!("it is held")
    };
    fixture.act(Action::Confirm(vec![(
        ip("10.0.0.11"),
        grant.stamp.revision,
    )]));
    assert_eq!(decline(&mut fixture, "s", "10.0.0.11"), [11]);

    fixture.act(record("t", &[20]));
    fixture.reserve("t", replicas(1));
    assert_eq!(decline(&mut fixture, "t", "10.0.0.20"), [20]);

    let excluded = Range::new(ip("10.0.0.20"), ip("10.0.0.20")).unwrap();
    fixture.act(Action::PutPool {
        put: pool_p(),
        exclude: vec![excluded],
        options: PoolOptions::default(),
    });
    assert_eq!(decline(&mut fixture, "t", "10.0.0.20"), [12]);
}

/// R25.17
fn a_service_cannot_keep_an_owner_from_its_address<M: Machine>() {
    for order in AllocationOrder::ALL {
        for (kind, is_returned) in [(UserKind::ServiceSpec, true), (UserKind::Service, false)] {
            let mut fixture = fixture::<M>(*order);
            fixture.reserve("s", replicas(1));
            fixture.release_set("s");
            let service = AddressUser::new(kind, "shop".into(), "web".into());
            fixture.act(Action::Withhold(Withhold::new(
                service,
                vec![ip("10.0.0.10")],
            )));

            assert_eq!(reserve(&mut fixture, "guest", replicas(1)), [11]);
            assert_eq!(reserve(&mut fixture, "s", replicas(1)) == [10], is_returned);
        }
    }
}

/// R25.21, R25.22, R25.23
fn a_reported_address_goes_to_no_other_pod<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::Lowest);
    let first = attach("a", "c1", "db-x", "u1");
    fixture.entry(vec![retained(&first), detach(&first), delete_pod(&first)]);

    let guest = attach("a", "c2", "guest", "u2");
    let sandbox = AddressUser::for_sandbox("a".into(), guest.id.fingerprint(), &guest.pod);
    let report = Action::Withhold(Withhold::new(
        sandbox,
        vec![ip("10.0.0.10"), ip("10.0.0.11")],
    ));
    fixture.act(report.clone());

    let second = retained(&attach("a", "c3", "db-y", "u3"));
    let refusal = fixture.attempt(second.clone()).unwrap_err().to_string();
    assert!(
        refusal.contains("Pod n/guest on Node a runs with it"),
        "{refusal}"
    );
    assert_eq!(reserve(&mut fixture, "s", replicas(1)), [12]);

    fixture.act(detach(&guest));
    assert!(!fixture.act(report).changed, "the sandbox has ended");
    fixture.act(second);
    assert_eq!(holder_of(&fixture, "10.0.0.10"), "Pod n/db-y");
}

/// R16.42 to R16.44
fn a_restored_ledger_allocates_nothing_until_its_agents_have_reported<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::Lowest);
    let mode = Mode::Standalone;
    fixture.act(raise_rules(7));
    fixture.act(Action::Adopt(Adopt::Begin { mode }));
    fixture.act(Action::Adopt(Adopt::End));
    assert_eq!(reserve(&mut fixture, "s", replicas(1)), [10]);
    fixture.act(Action::Attach(attach("a", "c1", "web", "u1")));

    fixture.act(Action::Adopt(Adopt::Reopen));
    fixture.act(Action::Adopt(Adopt::End));
    fixture = fixture.rebuilt();
    assert_eq!(reserve(&mut fixture, "s", replicas(2)), [10]);
    let record = vec![for_ordinal("10.0.0.20", "t", 0)];
    fixture.act(Action::SetAside(SetAsideReason::Record, record));
    assert_eq!(reserve(&mut fixture, "t", replicas(1)), [20]);
    fixture.act(Action::Attach(attach("a", "c2", "web", "u1")));
    let new = Action::Attach(attach("a", "c3", "new", "u2"));
    assert_eq!(fixture.refusal(new.clone()), "AwaitingAgents");

    fixture.act(Action::Adopt(Adopt::AgentsReported));
    assert_eq!(fixture.addresses("s").len(), 2);
    fixture.act(new);
    assert!(!fixture.act(Action::Adopt(Adopt::AgentsReported)).changed);
}

/// R16.41
fn a_reopened_adoption_stops_allocation<M: Machine>() {
    let mut fixture = fixture::<M>(AllocationOrder::Lowest);
    assert_eq!(fixture.refusal(Action::Adopt(Adopt::Reopen)), "NotAdopting");
    for step in [
        Adopt::Begin {
            mode: Mode::Standalone,
        },
        Adopt::End,
        Adopt::Reopen,
    ] {
        assert!(fixture.act(Action::Adopt(step)).changed);
    }

    assert!(!fixture.act(Action::Adopt(Adopt::Reopen)).changed);
    assert_eq!(
        fixture.refusal(Action::Attach(attach("a", "c1", "web", "u1"))),
        "NotAdopted"
    );
}

/// R27.19, R28.6. The model is too slow for these numbers.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_namespace_crowds_out_neither_another_nor_its_own_records() {
    let mut fixture = fixture::<Ledger>(AllocationOrder::ReuseLast);
    fixture.budget(65_536);
    fixture.pool(pool(
        ip_pool("large"),
        "10.8.0.1/16",
        &["10.8.1.0-10.8.200.0"],
    ));
    fixture.pool(pool(external("x"), "", &["1.1.1.1-1.1.1.9"]));
    fixture.egress(put_egress("bank", 1, vec![chosen_from("x")]));
    fixture.delete_egress("bank");

    for (name, count) in [("oldest", 1), ("s", 10_000), ("t", 10_000)] {
        fixture.after(1);
        fixture.reserve(name, spec(count, &["large"]));
        fixture.release_set(name);
    }
    let mut items: Vec<SetAside> = (0..21_000_u32)
        .map(|n| {
            for_ordinal(
                &offset(ip("10.9.0.0"), n.into()).unwrap().to_string(),
                "x",
                n,
            )
        })
        .collect();
    items.push(SetAside::new(
        ip("2.2.2.2"),
        external("y"),
        Holder::Egress {
            name: "late".into(),
        },
    ));
    fixture.entry(
        items
            .chunks(256)
            .map(|items| Action::SetAside(SetAsideReason::Record, items.to_vec()))
            .collect(),
    );

    let ledger = &fixture.machine;
    let rows = ledger.tables().rows();
    let remembered = rows.filter(|(_, row)| matches!(row, Row::Remembered(_)));
    assert_eq!(remembered.count(), PER_NAMESPACE_MAX + 1);
    assert_eq!(ledger.list_set_aside(..).count(), PER_NAMESPACE_MAX + 1);
    assert!(fixture.row(&Key::Remembered(ip("1.1.1.1"))).is_some());
    assert!(fixture.row(&Key::Remembered(ip("10.8.1.0"))).is_none());
}
