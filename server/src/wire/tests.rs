//! Messages round-trip, invalid fields are named, and nothing panics.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use holdfast_api::v1;
use holdfast_statemachine::command::*;
use holdfast_statemachine::row::{Policy, PoolId, PoolKind};
use holdfast_statemachine::{Action, Name, Source};
use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;

use super::invalid::VALUE_MAX;
use super::{Invalid, Wire};

/// Commands as a client may send them: any value in every field.
mod any_action {
    use super::*;

    fn name() -> BoxedStrategy<Name> {
        "[a-z0-9äß./-]{1,12}".prop_map(Name::from).boxed()
    }

    fn text() -> BoxedStrategy<Name> {
        "[ -~]{0,20}".prop_map(Name::from).boxed()
    }

    fn uid() -> BoxedStrategy<Name> {
        "[a-f0-9-]{0,12}".prop_map(Name::from).boxed()
    }

    fn address() -> BoxedStrategy<IpAddr> {
        let v6 = any::<u128>().prop_map(|number| Ipv6Addr::from(number | 1 << 127));
        prop_oneof![
            any::<u32>().prop_map(|number| Ipv4Addr::from(number).into()),
            v6.prop_map(IpAddr::V6)
        ]
        .boxed()
    }

    fn pool_kind() -> BoxedStrategy<PoolKind> {
        select(vec![PoolKind::IpPool, PoolKind::ExternalIpPool]).boxed()
    }

    fn pool() -> BoxedStrategy<PoolId> {
        (pool_kind(), name())
            .prop_map(|(kind, name)| PoolId { kind, name })
            .boxed()
    }

    fn set() -> BoxedStrategy<ReservationId> {
        (name(), name())
            .prop_map(|(namespace, name)| ReservationId::from_encoded(namespace, name))
            .boxed()
    }

    fn object() -> BoxedStrategy<ObjectId> {
        prop_oneof![
            pool().prop_map(ObjectId::Pool),
            set().prop_map(ObjectId::Reservation),
            name().prop_map(ObjectId::Egress),
            name().prop_map(ObjectId::Node),
            (name(), name()).prop_map(|(namespace, name)| ObjectId::Pod(namespace, name)),
        ]
        .boxed()
    }

    fn labels() -> BoxedStrategy<BTreeMap<Name, Name>> {
        btree_map(text(), text(), 0..3).boxed()
    }

    /// At most 36,500 days, as annotations allow.
    fn millis() -> BoxedStrategy<u64> {
        (0..36_500 * 24 * 60 * 60 * 1000_u64).boxed()
    }

    fn put_pool() -> BoxedStrategy<Action> {
        let written = || "[0-9a-f.:/]{1,20}".prop_map(Name::from);
        let range = prop_oneof![
            written().prop_map(RangeSpec::Cidr),
            (written(), written()).prop_map(|(start, end)| RangeSpec::StartEnd(start, end)),
        ];
        let subnet = (text(), any::<(u32, Option<u32>)>());
        let subnet = subnet.prop_map(|(gateway, (prefix_length, vlan))| Subnet {
            gateway,
            prefix_length,
            vlan,
        });
        let operators = vec![
            Operator::In,
            Operator::NotIn,
            Operator::Exists,
            Operator::DoesNotExist,
        ];
        let requirement = (text(), select(operators), vec(text(), 0..3));
        let requirement = requirement.prop_map(|(key, operator, values)| Requirement {
            key,
            operator,
            values,
        });
        let selector = (labels(), vec(requirement, 0..3));
        let selector = selector
            .prop_map(|(match_labels, match_expressions)| Selector {
                match_labels,
                match_expressions,
            })
            .boxed();
        let tenants = (selector.clone(), any::<Option<u32>>());
        let tenants = tenants.prop_map(|(namespaces, quota)| Tenants { namespaces, quota });
        (
            pool(),
            uid(),
            vec(range, 0..3),
            of(subnet),
            selector,
            (millis(), any::<bool>()),
            tenants,
        )
            .prop_map(
                |(pool, uid, ranges, subnet, node_selector, (cool_down, strict), tenants)| {
                    Action::from(PutPool {
                        pool,
                        uid,
                        ranges,
                        subnet,
                        node_selector,
                        cool_down,
                        strict,
                        tenants,
                    })
                },
            )
            .boxed()
    }

    fn reserve() -> BoxedStrategy<Action> {
        let rule = || {
            prop_oneof![
                Just(Retention::Retain),
                Just(Retention::Release),
                millis().prop_map(Retention::After)
            ]
        };
        let contiguity = select(vec![Contiguity::Required, Contiguity::Preferred]);
        let rules = (contiguity, rule(), rule());
        let spec = (
            any::<(u32, u32, u32, bool)>(),
            vec(name(), 0..3),
            vec(address(), 0..3),
            rules,
            labels(),
        );
        let spec = spec.prop_map(|(numbers, pools, fixed, rules, namespace_labels)| {
            let (start, replicas, headroom, rolled_out) = numbers;
            let (contiguity, when_scaled, when_deleted) = rules;
            ReserveSpec {
                start,
                replicas,
                pools,
                fixed,
                headroom,
                contiguity,
                when_scaled,
                when_deleted,
                rolled_out,
                namespace_labels,
            }
        });
        (set(), uid(), spec)
            .prop_map(|(id, uid, spec)| Action::Reserve(Reserve { id, uid, spec }))
            .boxed()
    }

    fn grant() -> BoxedStrategy<Action> {
        let named = (name(), uid()).prop_map(|(name, uid)| Owner::Named { name, uid });
        let pod = (
            name(),
            name(),
            uid(),
            of(name()),
            of(name()),
            of((set(), any::<u32>())),
            labels(),
        );
        let pod = pod.prop_map(
            |(namespace, name, uid, container_id, interface, ordinal, namespace_labels)| {
                Owner::Pod(PodOwner {
                    namespace,
                    name,
                    uid,
                    container_id,
                    interface,
                    ordinal,
                    namespace_labels,
                })
            },
        );
        (
            prop_oneof![named, pod],
            pool_kind(),
            vec(name(), 0..3),
            vec(address(), 0..3),
        )
            .prop_map(|(owner, kind, pools, addresses)| {
                Action::Grant(Grant {
                    owner,
                    kind,
                    pools,
                    addresses,
                })
            })
            .boxed()
    }

    fn put_egress() -> BoxedStrategy<Action> {
        let item =
            (of(name()), of(address())).prop_map(|(pool, address)| EgressItem { pool, address });
        (
            name(),
            uid(),
            any::<(Option<i64>, bool, bool)>(),
            vec(item, 0..3),
            text(),
        )
            .prop_map(|(name, uid, (created, plural, is_zonal), items, rest)| {
                let put = PutEgress {
                    name,
                    uid,
                    created,
                    plural,
                    items,
                    rest,
                };
                Action::PutEgress { put, is_zonal }
            })
            .boxed()
    }

    fn put_settings() -> BoxedStrategy<Action> {
        let policy = of(select(vec![
            Policy::Sticky,
            Policy::Spread,
            Policy::ConsistentHash,
        ]));
        let numbers = any::<(
            Option<u32>,
            Option<u32>,
            Option<u32>,
            Option<u32>,
            Option<u32>,
        )>();
        (
            policy,
            any::<(Option<u64>, bool)>(),
            (of(millis()), of(millis())),
            numbers,
        )
            .prop_map(
                |(policy, (history_rows, force), (history_age, lost_pod_age), numbers)| {
                    let (default_capacity, max_replicas, unready_share, entry_changes, rules_hold) =
                        numbers;
                    Action::PutSettings(PutSettings {
                        policy,
                        default_capacity,
                        history_rows,
                        history_age,
                        max_replicas,
                        unready_share,
                        entry_changes,
                        rules_hold,
                        lost_pod_age,
                        force,
                    })
                },
            )
            .boxed()
    }

    fn operation() -> BoxedStrategy<Action> {
        let owner = prop_oneof![
            name().prop_map(OwnerRef::Named),
            (name(), name()).prop_map(|(namespace, name)| OwnerRef::Pod(namespace, name)),
        ];
        let release = (owner, uid(), any::<Option<u64>>());
        let gone = (object(), uid(), any::<u64>());
        let gone = gone.prop_map(|(object, uid, unchanged_since)| Gone {
            object,
            uid,
            unchanged_since,
        });
        prop_oneof![
            release.prop_map(|(owner, uid, revision)| Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid,
                revision
            })),
            (name(), any::<bool>()).prop_map(|(node, force)| Action::Drain(Drain { node, force })),
            name().prop_map(|node| Action::Undrain(Undrain { node })),
            name().prop_map(|node| Action::Fence(Fence { node })),
            (set(), any::<Option<u32>>())
                .prop_map(|(id, ordinal)| Action::ReleaseRetained(ReleaseRetained { id, ordinal })),
            (name(), of(address()), name()).prop_map(|(egress, address, node)| Action::Pin(Pin {
                egress,
                address,
                node
            })),
            (name(), of(address()))
                .prop_map(|(egress, address)| Action::Unpin(Unpin { egress, address })),
            any::<(u32, Option<u64>)>()
                .prop_map(|(max_moves, at)| Action::Rebalance(Rebalance { max_moves, at })),
            gone.prop_map(|gone| Action::Sweep(Sweep { gone: vec![gone] })),
        ]
        .boxed()
    }

    fn end() -> BoxedStrategy<Action> {
        prop_oneof![
            (pool(), uid()).prop_map(|(pool, uid)| Action::DeletePool(DeletePool { pool, uid })),
            (set(), uid())
                .prop_map(|(id, uid)| Action::ReleaseReservation(ReleaseReservation { id, uid })),
            (name(), uid())
                .prop_map(|(name, uid)| Action::DeleteEgress(DeleteEgress { name, uid })),
            (name(), uid()).prop_map(|(name, uid)| Action::DeleteNode(DeleteNode { name, uid })),
        ]
        .boxed()
    }

    pub fn strategy() -> BoxedStrategy<Action> {
        let kubelet = select(vec![Kubelet::Ready, Kubelet::Silent, Kubelet::OutOfService]);
        let put_node = (
            name(),
            uid(),
            labels(),
            any::<(bool, Option<i64>)>(),
            kubelet,
        );
        let put_node = put_node.prop_map(|(name, uid, labels, (ready, capacity), kubelet)| {
            Action::from(PutNode {
                name,
                uid,
                labels,
                ready,
                capacity,
                kubelet,
            })
        });
        prop_oneof![
            put_pool(),
            reserve(),
            grant(),
            put_egress(),
            put_node,
            put_settings(),
            operation(),
            end()
        ]
        .boxed()
    }
}

/// Decodes bytes as a command, and ignores errors.
fn read(bytes: &[u8]) {
    if let Ok(message) = v1::Command::decode(bytes)
        && let Err(invalid) = Action::from_message(message)
    {
        assert!(
            !invalid.field.is_empty() && !invalid.allowed.is_empty(),
            "{invalid:?}"
        );
        assert!(invalid.value.len() <= VALUE_MAX);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { fork: false, ..ProptestConfig::with_cases(512) })]

    #[test]
    fn actions_round_trip(action in any_action::strategy()) {
        let bytes = action.to_message().encode_to_vec();
        let message = v1::Command::decode(bytes.as_slice()).expect("what was encoded decodes");
        prop_assert_eq!(Action::from_message(message), Ok(action));
    }

    #[test]
    fn random_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..64)) {
        read(&bytes);
    }

    #[test]
    fn corrupted_messages_do_not_panic(action in any_action::strategy(), damage in vec(any::<(usize, u8)>(), 1..6)) {
        let mut bytes = action.to_message().encode_to_vec();
        let length = bytes.len().max(1);
        for (at, value) in damage {
            bytes.get_mut(at % length).into_iter().for_each(|byte| *byte = value);
        }
        read(&bytes);
    }
}

fn invalid(field: &str, value: &str, allowed: &str) -> Invalid {
    Invalid {
        field: field.to_owned(),
        value: value.to_owned(),
        allowed: allowed.to_owned(),
    }
}

fn refused(action: v1::command::Action) -> Invalid {
    Action::from_message(v1::Command {
        action: Some(action),
    })
    .expect_err("it is not allowed")
}

#[test]
fn a_command_without_an_action_is_named() {
    let read = Action::from_message(v1::Command::default());
    assert_eq!(read, Err(invalid("action", "", "a value")));
}

#[test]
fn an_unknown_word_is_named_by_path() {
    let pool = v1::Reference {
        kind: "Pool".into(),
        name: "p".into(),
        ..v1::Reference::default()
    };
    let put = v1::PutPool {
        pool: Some(pool),
        ..v1::PutPool::default()
    };
    let refused = refused(v1::command::Action::PutPool(put));
    assert_eq!(
        refused,
        invalid("put_pool.pool.kind", "Pool", "IPPool, ExternalIPPool")
    );
}

#[test]
fn an_address_that_does_not_parse_is_named_by_path() {
    let grant = v1::Grant {
        owner: Some(v1::Owner {
            name: "vm".into(),
            ..v1::Owner::default()
        }),
        kind: "IPPool".into(),
        pools: vec!["p".into()],
        addresses: vec!["10.0.0.1".into(), "10.0.0.256".into()],
    };
    let refused = refused(v1::command::Action::Grant(grant));
    assert_eq!(
        refused,
        invalid(
            "grant.addresses[1]",
            "10.0.0.256",
            "an IPv4 or IPv6 address"
        )
    );
}

#[test]
fn a_range_is_either_a_cidr_or_start_and_end() {
    let both = v1::RangeSpec {
        cidr: "10.0.0.0/24".into(),
        start: "10.0.0.1".into(),
        end: String::new(),
    };
    let read = RangeSpec::from_message(both);
    assert_eq!(
        read,
        Err(invalid(
            "cidr",
            "10.0.0.0/24",
            "either cidr, or start and end"
        ))
    );
}

#[test]
fn names_are_bounded() {
    let drain = |node: String| {
        let action = v1::command::Action::Drain(v1::Drain { node, force: false });
        Action::from_message(v1::Command {
            action: Some(action),
        })
    };
    assert!(drain("n".repeat(253)).is_ok());
    for refused in ["n".repeat(254), String::new(), "a\nb".to_owned()] {
        let read = drain(refused.clone());
        assert_eq!(
            read,
            Err(invalid(
                "drain.node",
                &refused,
                "1 to 253 bytes without control characters"
            ))
        );
    }
}

#[test]
fn a_long_value_is_cut_at_a_character() {
    let cut = Invalid::new("f", "ä".repeat(200), "short");
    assert_eq!(cut.value, "ä".repeat(128));
    let cut = Invalid::new("f", format!("x{}", "ä".repeat(200)), "short");
    assert_eq!(cut.value, format!("x{}", "ä".repeat(127)));
}

#[test]
fn sources_are_known_words() {
    for source in [
        Source::Kubernetes,
        Source::Api,
        Source::Manifests("dev".into()),
    ] {
        assert_eq!(Source::from_message(source.to_message()), Ok(source));
    }
    for refused in ["", "Api", "manifests", "manifests:", "kubernetes "] {
        let read = Source::from_message(refused.to_owned());
        assert_eq!(
            read.map_err(|invalid| invalid.value),
            Err(refused.to_owned())
        );
    }
}
