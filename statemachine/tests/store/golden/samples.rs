//! Golden samples: one value of every variant of every stored or logged type. The exhaustive lists
//! make a new variant fail to compile here until it is counted, and then fail the test until it has
//! a sample.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use holdfast_statemachine::address_user::{AddressUser, NamedAddresses, UserKind, Withhold};
use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Conflict, ConflictReason, Mode};
use holdfast_statemachine::attachment::{
    AgentRow, Attach, AttachClaim, AttachmentId, AttachmentRow, Decline, DeleteAgent, Detach,
    InterfaceAddress, PutAgent,
};
use holdfast_statemachine::change::{Cause, Change, Event, MoveReason};
use holdfast_statemachine::command::{
    Contiguity, DeleteEgress, DeleteNode, DeletePool, Drain, EgressItem, Fence, Gone, Grant,
    Kubelet, Labels, LosePod, ObjectId, Observe, Observed, Operator, Owner, OwnerRef, Pin,
    PodOwner, PutEgress, PutNode, PutPool, PutSettings, RaiseRules, RangeSpec, Rebalance,
    ReleaseGrant, ReleaseReservation, ReleaseRetained, Requirement, ReservationId, Reserve,
    ReserveSpec, Retention, Selector, Source, Subnet, Sweep, Tenants, Undrain, Unpin,
};
use holdfast_statemachine::floating::{Float, FloatingPlacement, FloatingRow};
use holdfast_statemachine::outcome::{
    Granted, Ineligible, Move, Need, Note, Outcome, PoolRoom, Rejection, Waiting,
};
use holdfast_statemachine::ports::{PortsRow, PutPorts};
use holdfast_statemachine::row::{
    AdoptionRow, AllocationOrder, BoundPod, Clock, ConfirmedRow, CoolingRow, CreationKey,
    DisplacedRow, EgressItemRow, EgressRest, EgressRow, EgressSpread, GrantRow, Holder, LostPod,
    LostRow, NodeAddresses, NodeRow, OrdinalRow, Pending, PlacementRow, PodRef, Policy,
    PoolExclusions, PoolId, PoolKind, PoolOptions, PoolRow, PoolUse, PoolUser, PoolWork,
    RememberedRow, ReservationRow, Retained, RetiredRow, RunningRow, SetAsideReason, Settings,
    Stamp,
};
use holdfast_statemachine::session::{
    ExclusionRow, Liveness, PutExclusions, PutSessions, Session, SessionState,
};
use holdfast_statemachine::set_aside::{
    AttachRetained, IdentityRow, PodIdentity, RetainPod, SetAside,
};
use holdfast_statemachine::witness::{Witness, WitnessSet, Witnesses};
use holdfast_statemachine::{
    Action, Barred, Command, Entry, Family, Key, Name, Range, Row, Withheld,
};

/// How many variants there are, by a list that the compiler holds to be complete.
macro_rules! variants {
    ($count:ident, $type:ty: $($variant:pat),* $(,)?) => {
        pub const $count: usize = [$(stringify!($variant)),*].len();
        const _: fn(&$type) = |value| match value {
            $($variant => (),)*
        };
    };
}

variants!(KEYS, Key: Key::Clock(..), Key::Settings(..), Key::Pool(..), Key::PoolUse(..), Key::Retired(..),
    Key::Grant(..), Key::Cooling(..), Key::Reservation(..), Key::Ordinal(..), Key::Egress(..), Key::EgressRest(..),
    Key::Placement(..), Key::Node(..), Key::Adoption(..), Key::PoolWork(..), Key::Lost(..), Key::Agent(..),
    Key::Attachment(..), Key::Liveness(..), Key::Session(..), Key::Witnesses(..), Key::Exclusion(..),
    Key::PoolExclusions(..), Key::NodeAddresses(..), Key::Running(..), Key::EgressSpread(..), Key::Identity(..),
    Key::NamedAddresses(..),
    Key::DefaultOrder(..), Key::PoolOptions(..), Key::Reason(..), Key::Remembered(..), Key::Displaced(..), Key::Confirmed(..), Key::Floating(..),
    Key::Ports(..));
variants!(ROWS, Row: Row::Clock(..), Row::Settings(..), Row::Pool(..), Row::PoolUse(..), Row::Retired(..),
    Row::Grant(..), Row::Cooling(..), Row::Reservation(..), Row::Ordinal(..), Row::Egress(..), Row::EgressRest(..),
    Row::Placement(..), Row::Node(..), Row::Adoption(..), Row::PoolWork(..), Row::Lost(..), Row::Agent(..),
    Row::Attachment(..), Row::Liveness(..), Row::Session(..), Row::Witnesses(..), Row::Exclusion(..),
    Row::PoolExclusions(..), Row::NodeAddresses(..), Row::Running(..), Row::EgressSpread(..), Row::Identity(..),
    Row::NamedAddresses(..),
    Row::DefaultOrder(..), Row::PoolOptions(..), Row::Reason(..), Row::Remembered(..), Row::Displaced(..), Row::Confirmed(..), Row::Floating(..),
    Row::Ports(..));
variants!(HOLDERS, Holder: Holder::Ordinal { .. }, Holder::Named { .. }, Holder::Pod { .. }, Holder::Egress { .. },
    Holder::Observed { .. });
variants!(ACTIONS, Action: Action::PutPool { .. }, Action::DeletePool(..), Action::Reserve(..),
    Action::ReleaseReservation(..), Action::Grant(..), Action::ReleaseGrant(..), Action::PutEgress { .. },
    Action::DeleteEgress(..), Action::PutNode { .. }, Action::DeleteNode(..), Action::Drain(..), Action::Undrain(..),
    Action::Pin(..), Action::Unpin(..), Action::Rebalance(..), Action::PutSettings(..), Action::Sweep(..),
    Action::Observe(..), Action::Adopt(..), Action::RaiseRules(..), Action::Fence(..), Action::LosePod(..),
    Action::ReleaseRetained(..), Action::PutAgent(..), Action::DeleteAgent(..), Action::Attach(..), Action::Detach(..),
    Action::PutSessions(..), Action::PutWitnesses(..), Action::PutExclusions(..),
    Action::Decline(..), Action::AttachClaim(..), Action::SetAside(..),
    Action::ReleaseSetAside(..), Action::AttachRetained(..), Action::RetainPod(..), Action::Withhold(..),
    Action::PutAllocationOrder(..), Action::Confirm(..), Action::Float(..), Action::PutPorts(..));
variants!(EVENTS, Event: Event::Put(..), Event::Deleted(..), Event::Waits { .. }, Event::Met { .. },
    Event::Granted { .. }, Event::Transferred { .. }, Event::Released { .. }, Event::Bound { .. },
    Event::Unbound { .. }, Event::Retained { .. }, Event::Cooled { .. }, Event::Placed { .. },
    Event::Unplaced { .. }, Event::Pinned { .. }, Event::Drained { .. }, Event::Retired { .. }, Event::Settings,
    Event::AdoptionBegun { .. }, Event::Conflict(..), Event::AdoptionEnded { .. }, Event::Rules { .. },
    Event::PodLost { .. }, Event::PodsEnded { .. }, Event::Fenced { .. }, Event::AgentAccepted { .. },
    Event::AgentRemoved { .. }, Event::Attached { .. }, Event::Detached { .. }, Event::Liveness(..),
    Event::SessionBegun { .. }, Event::SessionChanged { .. }, Event::SessionEnded { .. }, Event::Witnesses { .. },
    Event::Excluded { .. }, Event::Running { .. }, Event::Declined { .. }, Event::SetAside { .. },
    Event::Withheld { .. }, Event::FloatingPlaced(..), Event::FloatingUnplaced(..));
variants!(REASONS, MoveReason: MoveReason::Homeless, MoveReason::NodeNotReady, MoveReason::NodeGone,
    MoveReason::NodeMismatch, MoveReason::OverCapacity, MoveReason::NodeDrained, MoveReason::Pin,
    MoveReason::Rebalance, MoveReason::Recomputed, MoveReason::AddressGone, MoveReason::NoAgent,
    MoveReason::NodeExcluded);
variants!(NOTES, Note: Note::NotHeld { .. }, Note::WasCooling { .. }, Note::WasHeadroom { .. },
    Note::CapacityClamped { .. }, Note::LeftAlone { .. }, Note::Retired { .. },
    Note::Conflict(..), Note::Withheld { .. });
variants!(REJECTIONS, Rejection: Rejection::Malformed { .. }, Rejection::Immutable { .. },
    Rejection::OtherSource { .. }, Rejection::StaleTerm { .. }, Rejection::Unknown { .. },
    Rejection::PoolExhausted { .. }, Rejection::AddressHeld { .. }, Rejection::AddressOutside { .. },
    Rejection::OwnerHolds { .. }, Rejection::Ineligible { .. }, Rejection::NoRoom { .. },
    Rejection::PlacementsChanged { .. }, Rejection::Policy { .. },
    Rejection::NotAdopted, Rejection::NotAdopting, Rejection::OtherMode { .. }, Rejection::Mode { .. },
    Rejection::WouldUnplace { .. }, Rejection::NotYet { .. }, Rejection::NodeReady { .. },
    Rejection::Barred(..), Rejection::StillNeeded { .. }, Rejection::OutOfService { .. }, Rejection::OtherAgent { .. },
    Rejection::NoAgent { .. }, Rejection::Detached { .. }, Rejection::OtherPod { .. }, Rejection::Unreserved { .. },
    Rejection::InUse { .. }, Rejection::AddressWithheld { .. }, Rejection::MayBeInUse { .. });
variants!(NEEDS, Need: Need::Pod(..), Need::Wanted, Need::Undeclared);
variants!(BARRED, Barred: Barred::NotForNamespace { .. }, Barred::OverQuota { .. }, Barred::NotFloating { .. },
    Barred::AwaitingAgents { .. });
variants!(CONFLICTS, ConflictReason: ConflictReason::Held { .. }, ConflictReason::UnknownPool, ConflictReason::Outside,
    ConflictReason::OrdinalHolds { .. }, ConflictReason::PodBound { .. }, ConflictReason::OrdinalBound { .. },
    ConflictReason::OwnerHolds { .. }, ConflictReason::Refused { .. }, ConflictReason::Revoked { .. });
variants!(INELIGIBLE, Ineligible: Ineligible::NotReady, Ineligible::NotLinux, Ineligible::SelectorMismatch,
    Ineligible::Drained, Ineligible::AtCapacity { .. }, Ineligible::NoAgent, Ineligible::Excluded);
variants!(WAITINGS, Waiting: Waiting::UnknownPool { .. }, Waiting::Exhausted { .. }, Waiting::NoBlock { .. },
    Waiting::AddressHeld { .. }, Waiting::AddressOutside { .. }, Waiting::FixedAddressMissing { .. },
    Waiting::PoolOverlap { .. }, Waiting::RangeStillHeld { .. }, Waiting::NotAdopted,
    Waiting::Queued, Waiting::Barred(..), Waiting::AddressWithheld { .. });

fn n(text: &str) -> Name {
    Name::from(text)
}

fn v4() -> IpAddr {
    "10.0.0.7".parse().unwrap()
}

fn v6() -> IpAddr {
    "2001:db8::7".parse().unwrap()
}

fn range() -> Range {
    Range::new(v4(), "10.0.0.9".parse().unwrap()).unwrap()
}

fn ip_pool() -> PoolId {
    PoolId {
        kind: PoolKind::IpPool,
        name: n("blue"),
    }
}

fn external_pool() -> PoolId {
    PoolId {
        kind: PoolKind::ExternalIpPool,
        name: n("out"),
    }
}

fn set() -> ReservationId {
    ReservationId::for_stateful_set(n("shop"), n("db"))
}

fn stamp() -> Stamp {
    Stamp {
        revision: 5,
        index: 9,
        at: 1_700_000_000_000,
    }
}

fn pod() -> PodRef {
    PodRef {
        namespace: n("shop"),
        name: n("db-1"),
        uid: n("u1"),
        container_id: Some(n("c1")),
        interface: None,
    }
}

fn attachment() -> AttachmentId {
    AttachmentId {
        node: n("node-1"),
        container: n("c1"),
        interface: n("eth0"),
    }
}

fn manifests() -> Source {
    Source::Manifests(n("base"))
}

fn ordinal() -> Holder {
    Holder::Ordinal {
        id: set(),
        ordinal: 1,
        former: true,
    }
}

fn selector() -> Selector {
    let operators = [
        Operator::In,
        Operator::NotIn,
        Operator::Exists,
        Operator::DoesNotExist,
    ];
    let requirement = |operator| Requirement {
        key: n("zone"),
        operator,
        values: vec![n("a"), n("b")],
    };
    Selector {
        match_labels: BTreeMap::from([(n("role"), n("gateway"))]),
        match_expressions: operators.map(requirement).to_vec(),
    }
}

fn put_pool(pool: PoolId) -> PutPool {
    PutPool {
        pool,
        uid: n("u"),
        tenants: Tenants {
            namespaces: selector(),
            quota: Some(10),
        },
        ranges: vec![
            RangeSpec::Cidr(n("10.0.0.0/24")),
            RangeSpec::StartEnd(n("10.0.1.1"), n("10.0.1.9")),
        ],
        subnet: Some(Subnet {
            gateway: n("10.0.0.1"),
            prefix_length: 16,
            vlan: Some(7),
        }),
        node_selector: selector(),
        cool_down: 30_000,
        strict: true,
    }
}

fn spec(contiguity: Contiguity, when_scaled: Retention) -> ReserveSpec {
    ReserveSpec {
        start: 1,
        replicas: 3,
        namespace_labels: labels(),
        pools: vec![n("blue"), n("blue6")],
        fixed: vec![v4(), v6()],
        headroom: 2,
        contiguity,
        when_scaled,
        when_deleted: Retention::Release,
        rolled_out: true,
    }
}

fn labels() -> Labels {
    Labels::from([(n("team"), n("web"))])
}

fn rooms() -> Vec<PoolRoom> {
    vec![PoolRoom {
        pool: ip_pool(),
        needed: 3,
        free: u128::MAX,
        largest_free_run: 2,
    }]
}

fn service() -> AddressUser {
    AddressUser::new(UserKind::Service, "shop".into(), "web".into())
}

fn identity() -> PodIdentity {
    PodIdentity::new("ldap".into(), 86_400_000)
}

fn set_aside() -> SetAside {
    let pool = PoolId {
        kind: PoolKind::ExternalIpPool,
        name: "out".into(),
    };
    SetAside::new(
        [10, 0, 0, 7].into(),
        pool,
        Holder::Egress {
            name: "mail".into(),
        },
    )
}

fn retained_attach() -> Attach {
    Attach {
        id: AttachmentId {
            node: "a".into(),
            container: "c1".into(),
            interface: "net1".into(),
        },
        boot: "b1".into(),
        pod: PodRef {
            namespace: "shop".into(),
            name: "ldap-x".into(),
            uid: "u".into(),
            container_id: None,
            interface: None,
        },
        network: "net".into(),
        sandbox: "/run/netns/c1".into(),
        pools: vec!["p".into()],
        addresses: Vec::new(),
        namespace_labels: Labels::new(),
    }
}

pub fn keys() -> Vec<Key> {
    vec![
        Key::Clock(()),
        Key::Settings(()),
        Key::Pool(ip_pool()),
        Key::Pool(external_pool()),
        Key::PoolUse(ip_pool()),
        Key::Retired(ip_pool()),
        Key::Grant(v4()),
        Key::Grant(v6()),
        Key::Cooling(v4()),
        Key::Reservation(set()),
        Key::Ordinal((set(), 258)),
        Key::Egress(n("out")),
        Key::Egress(n("a\0b")),
        Key::EgressRest(n("out")),
        Key::Placement(v4()),
        Key::Node(n("node-1")),
        Key::Adoption(()),
        Key::PoolWork(external_pool()),
        Key::Lost(v4()),
        Key::Agent(n("node-1")),
        Key::Attachment(attachment()),
        Key::Liveness(()),
        Key::Session(n("node-1")),
        Key::Witnesses(()),
        Key::Exclusion(n("node-1")),
        Key::PoolExclusions(ip_pool()),
        Key::NodeAddresses(n("node-1")),
        Key::Running((set(), 1)),
        Key::EgressSpread(n("out")),
        Key::Identity(set_aside().address),
        Key::NamedAddresses(service()),
        Key::DefaultOrder(()),
        Key::PoolOptions(set_aside().pool),
        Key::Reason(v4()),
        Key::Remembered(v4()),
        Key::Displaced(ReservationId::for_claim("shop", "vm")),
        Key::Confirmed(v4()),
        Key::Floating(n("uid")),
        Key::Ports(v4()),
    ]
}

fn pool_options() -> PoolOptions {
    PoolOptions {
        allocation_order: Some(AllocationOrder::ReuseLast),
        ..PoolOptions::default()
    }
}

fn cooling() -> CoolingRow {
    let since = 1_600_000_000_000;
    let until = Some(1_700_000_000_000);
    CoolingRow {
        since,
        until,
        strict: true,
        former: ordinal(),
        pool: ip_pool(),
    }
}

fn agent_row() -> AgentRow {
    // Fingerprints are stored, so the way in which they are computed is part of the format.
    let detached = VecDeque::from([attachment().fingerprint(), 7]);
    AgentRow {
        machine: n("m1"),
        boot: n("b1"),
        detached,
        stamp: stamp(),
    }
}

fn attachment_row() -> AttachmentRow {
    AttachmentRow {
        pod: pod(),
        network: n("net"),
        boot: n("b1"),
        sandbox: n("/run/netns/c1"),
        addresses: vec![
            InterfaceAddress {
                address: v4(),
                prefix_length: 16,
                gateway: n("10.0.0.1"),
            },
            InterfaceAddress {
                address: v6(),
                prefix_length: 64,
                gateway: n("2001:db8::1"),
            },
        ],
        stamp: stamp(),
    }
}

fn session(state: SessionState) -> Session {
    Session {
        boot: n("b1"),
        lease: 3_000,
        state,
    }
}

fn witnesses() -> Witnesses {
    let member = Witness {
        node: n("node-1"),
        node_uid: n("u1"),
        machine: n("m1"),
        boot: n("b1"),
    };
    let set = WitnessSet {
        generation: 4,
        lease: 3_000,
        key: [0xab; 32],
        members: vec![member],
    };
    Witnesses {
        cluster: 0x0123_4567_89ab_cdef,
        sets: vec![set],
    }
}

fn excluded_pools() -> BTreeSet<Name> {
    [n("blue"), n("green")].into()
}

fn settings(policy: Policy) -> Settings {
    Settings {
        policy,
        default_capacity: 255,
        history_rows: 1_000,
        history_age: 60_000,
        max_replicas: 500,
        unready_share: 40,
        entry_changes: 2_000,
        rules_hold: 3,
        lost_pod_age: 60_000,
    }
}

pub fn rows() -> Vec<Row> {
    let waiting = || {
        Some((
            4,
            Waiting::UnknownPool {
                pools: vec![ip_pool()],
            },
        ))
    };
    let item = |pool| EgressItemRow {
        pool,
        asked: Some(v4()),
        chosen: Some(v6()),
        waiting: waiting(),
    };
    vec![
        Row::Clock(Clock {
            revision: 7,
            time: 1_700_000_000_000,
            placements: 6,
            rules: 1,
        }),
        Row::Settings(settings(Policy::Sticky)),
        Row::Settings(settings(Policy::Spread)),
        Row::Settings(settings(Policy::ConsistentHash)),
        Row::Pool(PoolRow {
            source: Source::Kubernetes,
            wanted: put_pool(ip_pool()),
            ranges: vec![range()],
            waiting: waiting(),
            stamp: stamp(),
        }),
        Row::PoolUse(PoolUse { stamp: stamp() }),
        Row::Retired(RetiredRow {
            ranges: vec![range()],
            cool_down: 30_000,
            stamp: stamp(),
        }),
        Row::Grant(GrantRow {
            pool: ip_pool(),
            holder: ordinal(),
            stamp: stamp(),
        }),
        Row::Cooling(cooling()),
        Row::Reservation(ReservationRow {
            source: manifests(),
            uid: n("u"),
            spec: Some(spec(Contiguity::Required, Retention::Retain)),
            when_deleted: Retention::After(5_000),
            waiting: Some((
                4,
                vec![Waiting::UnknownPool {
                    pools: vec![ip_pool()],
                }],
            )),
            stamp: stamp(),
            pending: Some(Pending {
                since: 4,
                plan: true,
                next: 258,
                left: Some(Retention::Release),
            }),
        }),
        Row::Ordinal(OrdinalRow {
            pod: Some(BoundPod {
                pod: pod(),
                pools: vec![n("blue")],
                source: Source::Api,
            }),
            retained: Some(Retained {
                until: 1_700_000_000_000,
                for_ms: 5_000,
            }),
            stamp: stamp(),
            left: None,
        }),
        Row::Ordinal(OrdinalRow {
            pod: None,
            retained: Some(Retained {
                until: 1_700_000_000_000,
                for_ms: 5_000,
            }),
            stamp: stamp(),
            left: Some(Retention::After(5_000)),
        }),
        Row::Egress(EgressRow {
            source: Source::Api,
            uid: n("u"),
            created: CreationKey {
                seconds: -5,
                revision: 3,
                name: n("out"),
            },
            plural: true,
            items: vec![item(Some(n("out"))), item(None)],
            stamp: stamp(),
        }),
        Row::EgressRest(EgressRest { text: n("{}") }),
        Row::Placement(PlacementRow {
            egress: n("out"),
            node: n("node-1"),
            pinned: true,
            stamp: stamp(),
        }),
        Row::Node(NodeRow {
            source: Source::Kubernetes,
            uid: n("u"),
            labels: BTreeMap::from([(n("zone"), n("a"))]),
            ready: true,
            capacity: Some(4),
            drained: true,
            kubelet: Kubelet::OutOfService,
            kubelet_since: 1_700_000_000_000,
            fenced: true,
            stamp: stamp(),
        }),
        Row::Adoption(AdoptionRow {
            mode: Mode::Antrea,
            complete: true,
            restored: true,
            conflicts: conflicts(),
            conflicts_total: 300,
            others: BTreeSet::from([7, u64::MAX]),
            stamp: stamp(),
        }),
        Row::PoolWork(PoolWork {
            since: 4,
            next: PoolUser::Reservation(set()),
        }),
        Row::PoolWork(PoolWork {
            since: 4,
            next: PoolUser::Egress(CreationKey {
                seconds: -5,
                revision: 3,
                name: n("out"),
            }),
        }),
        Row::Lost(LostRow {
            pods: vec![LostPod {
                pod: pod(),
                node: Some(n("node-1")),
                grace: 30_000,
                since: 1_600_000_000_000,
                until: 1_700_000_000_000,
            }],
        }),
        Row::Agent(agent_row()),
        Row::Attachment(attachment_row()),
        Row::Liveness(Liveness::Session),
        Row::Session(session(SessionState::Restarting {
            holds: vec![v4(), v6()],
        })),
        Row::Witnesses(witnesses()),
        Row::Exclusion(ExclusionRow {
            pools: excluded_pools(),
        }),
        Row::PoolExclusions(PoolExclusions {
            ranges: vec![range()],
        }),
        Row::NodeAddresses(NodeAddresses {
            addresses: vec![v4(), v6()],
        }),
        Row::Running(RunningRow {
            uid: n("u1"),
            addresses: vec![v4(), v6()],
        }),
        Row::EgressSpread(EgressSpread::Zones),
        Row::Identity(IdentityRow::new("shop".into(), identity())),
        Row::NamedAddresses(NamedAddresses::new(vec![set_aside().address])),
        Row::DefaultOrder(AllocationOrder::ReuseLast),
        Row::PoolOptions(pool_options()),
        Row::Reason(SetAsideReason::Unknown),
        Row::Remembered(RememberedRow::new(ordinal(), 7, true)),
        Row::Displaced(DisplacedRow::new(7)),
        Row::Confirmed(ConfirmedRow::default()),
        Row::Floating(floating_row()),
    ]
}

pub fn conflicts() -> Vec<Conflict> {
    let conflict = |why| Conflict {
        address: v4(),
        pool: ip_pool(),
        claimed_by: ordinal(),
        why,
    };
    let reasons = [
        ConflictReason::Held { by: ordinal() },
        ConflictReason::UnknownPool,
        ConflictReason::Outside,
        ConflictReason::OrdinalHolds { address: v6() },
        ConflictReason::PodBound {
            id: set(),
            ordinal: 2,
        },
        ConflictReason::OrdinalBound { pod: pod() },
        ConflictReason::OwnerHolds {
            by: ordinal(),
            address: v6(),
        },
        ConflictReason::Refused {
            code: n("OtherSource"),
        },
        ConflictReason::Revoked { from: ordinal() },
    ];
    reasons.map(conflict).to_vec()
}

pub fn holders() -> Vec<Holder> {
    vec![
        ordinal(),
        Holder::Named {
            name: n("vm"),
            uid: n(""),
            source: Source::Api,
        },
        Holder::Pod {
            pod: PodRef {
                interface: Some(n("eth0")),
                ..pod()
            },
            source: manifests(),
        },
        Holder::Egress { name: n("out") },
        Holder::Observed {
            owner: n("someone"),
        },
    ]
}

pub fn entry(action: &Action) -> Entry {
    let command = |source, only_in_term| Command {
        source,
        only_in_term,
        action: action.clone(),
    };
    let commands = vec![
        command(Source::Kubernetes, Some(3)),
        command(manifests(), None),
        command(Source::Api, None),
    ];
    Entry {
        index: 9,
        term: 3,
        proposed_at: 1_700_000_000_000,
        commands,
    }
}

pub fn actions() -> Vec<Action> {
    let grant = |owner| {
        Action::Grant(Grant {
            owner,
            kind: PoolKind::IpPool,
            pools: vec![n("blue")],
            addresses: vec![v4(), v6()],
        })
    };
    let reserve = |contiguity, when_scaled| {
        Action::Reserve(Reserve {
            id: set(),
            uid: n("u"),
            spec: spec(contiguity, when_scaled),
        })
    };
    let release = |owner| {
        Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid: n("u"),
            revision: Some(5),
        })
    };
    let mut actions = vec![
        Action::from(put_pool(ip_pool())),
        Action::from(put_pool(external_pool())),
        Action::DeletePool(DeletePool {
            pool: external_pool(),
            uid: n("u"),
        }),
        reserve(Contiguity::Required, Retention::Retain),
        reserve(Contiguity::Preferred, Retention::After(5_000)),
        Action::ReleaseReservation(ReleaseReservation {
            id: set(),
            uid: n("u"),
        }),
        grant(Owner::Named {
            name: n("vm"),
            uid: n(""),
        }),
        grant(Owner::Pod(PodOwner {
            namespace: n("shop"),
            name: n("db-1"),
            uid: n("u1"),
            container_id: Some(n("c1")),
            interface: Some(n("eth0")),
            ordinal: Some((set(), 1)),
            namespace_labels: labels(),
        })),
        release(OwnerRef::Named(n("vm"))),
        release(OwnerRef::Pod(n("shop"), n("db-1"))),
    ];
    actions.extend(later_actions());
    actions.extend([
        Action::SetAside(
            SetAsideReason::Unknown,
            vec![
                set_aside(),
                set_aside()
                    .strictly_for(1_000)
                    .taken_from(set_aside().owner),
            ],
        ),
        Action::ReleaseSetAside(vec![set_aside().address]),
        Action::AttachRetained(AttachRetained::new(retained_attach(), identity())),
        Action::RetainPod(RetainPod::new(retained_attach().pod, Some(identity()))),
        Action::Withhold(Withhold::new(service(), vec![set_aside().address])),
        Action::PutAllocationOrder(AllocationOrder::ReuseLast),
        Action::SetAside(SetAsideReason::Record, vec![set_aside()]),
        Action::Confirm(vec![(v4(), 7)]),
        Action::Float(float()),
        Action::Adopt(Adopt::Reopen),
        Action::PutPool {
            put: put_pool(set_aside().pool),
            exclude: Vec::new(),
            options: pool_options(),
        },
        Action::PutPorts(PutPorts {
            ips: vec![(v4(), Some(ports_row()))],
        }),
        Action::Adopt(Adopt::AgentsReported),
    ]);
    actions
}

fn later_actions() -> Vec<Action> {
    let gone = |object| Gone {
        object,
        uid: n("u"),
        unchanged_since: 4,
    };
    vec![
        Action::from(PutEgress {
            name: n("out"),
            uid: n("u"),
            created: Some(1_700_000_000),
            plural: true,
            items: vec![EgressItem {
                pool: Some(n("out")),
                address: Some(v4()),
            }],
            rest: n("{}"),
        }),
        Action::DeleteEgress(DeleteEgress {
            name: n("out"),
            uid: n("u"),
        }),
        Action::from(PutNode {
            name: n("node-1"),
            uid: n("u"),
            labels: BTreeMap::from([(n("zone"), n("a"))]),
            ready: true,
            capacity: Some(-4),
            kubelet: Kubelet::Silent,
        }),
        Action::DeleteNode(DeleteNode {
            name: n("node-1"),
            uid: n("u"),
        }),
        Action::Drain(Drain {
            node: n("node-1"),
            force: true,
        }),
        Action::Undrain(Undrain { node: n("node-1") }),
        Action::Pin(Pin {
            egress: n("out"),
            address: Some(v4()),
            node: n("node-1"),
        }),
        Action::Unpin(Unpin {
            egress: n("out"),
            address: None,
        }),
        Action::Rebalance(Rebalance {
            max_moves: 10,
            at: Some(6),
        }),
        Action::PutSettings(PutSettings {
            policy: Some(Policy::Spread),
            default_capacity: Some(4),
            history_rows: Some(1_000),
            history_age: None,
            max_replicas: Some(500),
            unready_share: Some(40),
            entry_changes: Some(2_000),
            rules_hold: Some(3),
            lost_pod_age: Some(60_000),
            force: true,
        }),
        Action::RaiseRules(RaiseRules { to: 2 }),
        Action::Fence(Fence { node: n("node-1") }),
        Action::LosePod(LosePod {
            namespace: n("shop"),
            name: n("db-1"),
            uid: n("u1"),
            node: Some(n("node-1")),
            grace: 30_000,
        }),
        Action::Sweep(Sweep {
            gone: objects().into_iter().map(gone).collect(),
        }),
        Action::Observe(Observe {
            pool: n("blue"),
            entries: vec![Observed {
                address: v4(),
                owner: n("someone"),
                ordinal: Some((set(), 1)),
            }],
            gone: vec![v6()],
        }),
        Action::Adopt(Adopt::Begin {
            mode: Mode::Standalone,
        }),
        Action::Adopt(Adopt::Held(adopt_items())),
        Action::Adopt(Adopt::End),
        Action::Adopt(Adopt::Revoke(vec![(v4(), ordinal())])),
        Action::ReleaseRetained(ReleaseRetained {
            id: set(),
            ordinal: Some(1),
        }),
        Action::PutAgent(PutAgent {
            node: n("node-1"),
            machine: n("m1"),
            boot: n("b1"),
        }),
        Action::DeleteAgent(DeleteAgent {
            node: n("node-1"),
            boot: n("b1"),
        }),
        Action::Attach(attach()),
        Action::Detach(Detach {
            id: attachment(),
            boot: n("b1"),
        }),
        Action::PutSessions(PutSessions {
            liveness: Liveness::Both,
            sessions: vec![
                (n("node-1"), Some(session(SessionState::Withdrawn))),
                (n("node-2"), None),
            ],
        }),
        Action::PutWitnesses(witnesses()),
        Action::PutExclusions(PutExclusions {
            nodes: vec![
                (n("node-1"), excluded_pools()),
                (n("node-2"), BTreeSet::new()),
            ],
        }),
        Action::PutPool {
            put: put_pool(ip_pool()),
            exclude: vec![range()],
            options: PoolOptions::default(),
        },
        Action::PutNode {
            put: PutNode {
                name: n("node-1"),
                uid: n("u"),
                labels: Labels::new(),
                ready: true,
                capacity: None,
                kubelet: Kubelet::Ready,
            },
            addresses: vec![v4(), v6()],
        },
        Action::PutEgress {
            put: PutEgress {
                name: n("out"),
                uid: n("u"),
                created: None,
                plural: true,
                items: vec![EgressItem {
                    pool: Some(n("out")),
                    address: None,
                }],
                rest: n("{}"),
            },
            is_zonal: true,
        },
        Action::Decline(Decline {
            node: n("node-1"),
            pod: pod(),
            address: v4(),
            mac: n("02:00:00:00:00:01"),
        }),
        Action::AttachClaim(AttachClaim {
            attach: attach(),
            claim: n("vm.blue"),
            uid: n("u"),
            migration_peer: Some(n("p")),
        }),
    ]
}

fn attach() -> Attach {
    Attach {
        id: attachment(),
        boot: n("b1"),
        pod: pod(),
        network: n("net"),
        sandbox: n("/run/netns/c1"),
        pools: vec![n("blue"), n("blue6")],
        addresses: vec![v4(), v6()],
        namespace_labels: labels(),
    }
}

fn adopt_items() -> Vec<AdoptItem> {
    let address = |by| AdoptItem::Address {
        pool: ip_pool(),
        address: v4(),
        by,
    };
    let pod = PodOwner {
        namespace: n("shop"),
        name: n("db-1"),
        uid: n("u1"),
        ..PodOwner::default()
    };
    let put = PutEgress {
        name: n("out"),
        uid: n("u"),
        created: None,
        plural: false,
        items: vec![EgressItem {
            pool: Some(n("out")),
            address: Some(v4()),
        }],
        rest: n("{}"),
    };
    vec![
        address(AdoptedBy::Ordinal {
            id: set(),
            uid: n("u"),
            ordinal: 1,
            pod: Some(pod.clone()),
            pools: vec![n("blue")],
        }),
        address(AdoptedBy::Owner(Owner::Pod(pod))),
        AdoptItem::Egress {
            put,
            chosen: vec![v4()],
            placed: vec![(v4(), n("node-1"))],
        },
    ]
}

fn objects() -> Vec<ObjectId> {
    vec![
        ObjectId::Pool(ip_pool()),
        ObjectId::Reservation(set()),
        ObjectId::Egress(n("out")),
        ObjectId::Node(n("node-1")),
        ObjectId::Pod(n("shop"), n("db-1")),
    ]
}

pub fn changes(event: &Event) -> Vec<Change> {
    let command = Cause::Command {
        name: n("Reserve"),
        object: n("shop/db"),
        source: n("api"),
    };
    let change = |revision, cause| Change {
        revision,
        index: 9,
        at: 1_700_000_000_000,
        cause,
        event: event.clone(),
    };
    vec![change(5, command), change(6, Cause::Deadline)]
}

pub fn events() -> Vec<Event> {
    let address = v4();
    let pool = ip_pool();
    let egress = n("out");
    let object = ObjectId::Egress(n("out"));
    let why = MoveReason::NodeGone;
    let mut events: Vec<Event> = objects().into_iter().map(Event::Put).collect();
    events.extend([
        Event::Deleted(object.clone()),
        Event::Waits {
            object: object.clone(),
            item: Some(1),
            waiting: waitings()[..8].to_vec(),
        },
        Event::Met { object, item: None },
        Event::Granted {
            address,
            pool: pool.clone(),
            holder: ordinal(),
        },
        Event::Transferred {
            address: v6(),
            pool: pool.clone(),
            from: ordinal(),
            to: holders().remove(1),
        },
        Event::Released {
            address,
            pool: pool.clone(),
            holder: ordinal(),
            cooling_until: Some(1_700_000_000_000),
        },
        Event::Bound {
            id: set(),
            ordinal: 1,
            pod: pod(),
        },
        Event::Unbound {
            id: set(),
            ordinal: 1,
            pod: pod(),
        },
        Event::Retained {
            id: set(),
            ordinal: 1,
            until: Some(1_700_000_000_000),
        },
        Event::Cooled { address },
        Event::Placed {
            address,
            egress: egress.clone(),
            from: Some(n("node-1")),
            to: n("node-2"),
            why,
        },
        Event::Unplaced {
            address,
            egress: egress.clone(),
            from: n("node-1"),
            why,
        },
        Event::Pinned {
            address,
            egress,
            pinned: true,
        },
        Event::Drained {
            node: n("node-1"),
            drained: true,
        },
        Event::Retired { pool, held: 4 },
        Event::Settings,
        Event::AdoptionBegun {
            mode: Mode::Standalone,
        },
        Event::Conflict(conflicts().remove(0)),
        Event::AdoptionEnded { conflicts: 3 },
        Event::Rules { from: 1, to: 2 },
        Event::PodLost {
            address,
            pod: pod(),
            node: Some(n("node-1")),
        },
        Event::PodsEnded {
            address,
            cooling_until: Some(1_700_000_000_000),
        },
        Event::Fenced { node: n("node-1") },
        Event::AgentAccepted {
            node: n("node-1"),
            boot: n("b1"),
        },
        Event::AgentRemoved { node: n("node-1") },
        Event::Attached {
            address,
            id: attachment(),
            pod: pod(),
        },
        Event::Detached {
            id: attachment(),
            had: Some((address, pod())),
        },
        Event::Detached {
            id: attachment(),
            had: None,
        },
        Event::Liveness(Liveness::Kubelet),
        Event::SessionBegun {
            node: n("node-1"),
            session: session(SessionState::Active),
        },
        Event::SessionChanged {
            node: n("node-1"),
            session: session(SessionState::Vanished),
        },
        Event::SessionEnded { node: n("node-1") },
        Event::Witnesses {
            nodes: vec![n("node-1"), n("node-2")],
        },
        Event::Excluded {
            node: n("node-1"),
            pools: excluded_pools(),
        },
        Event::Running {
            id: set(),
            ordinal: 1,
            pod: pod(),
            addresses: vec![v4(), v6()],
        },
        Event::Declined {
            address: v4(),
            pod: pod(),
            node: n("node-1"),
            mac: n("02:00:00:00:00:01"),
            cooling_until: Some(9),
        },
        Event::SetAside {
            address: set_aside().address,
            pool: set_aside().pool,
            owner: set_aside().owner,
            until: 9_000,
            strict: true,
        },
        Event::Withheld {
            user: service(),
            addresses: vec![set_aside().address],
        },
        Event::FloatingPlaced(floating_placement()),
        Event::FloatingUnplaced(floating_placement()),
    ]);
    events
}

fn floating_placement() -> FloatingPlacement {
    FloatingPlacement {
        address: v4(),
        pod: pod(),
        node: n("node-1"),
    }
}

pub fn reasons() -> Vec<MoveReason> {
    vec![
        MoveReason::Homeless,
        MoveReason::NodeNotReady,
        MoveReason::NodeGone,
        MoveReason::NodeMismatch,
        MoveReason::OverCapacity,
        MoveReason::NodeDrained,
        MoveReason::Pin,
        MoveReason::Rebalance,
        MoveReason::Recomputed,
        MoveReason::AddressGone,
        MoveReason::NoAgent,
        MoveReason::NodeExcluded,
    ]
}

pub fn waitings() -> Vec<Waiting> {
    let family = Family::V6;
    vec![
        Waiting::UnknownPool {
            pools: vec![ip_pool(), external_pool()],
        },
        Waiting::Exhausted {
            family,
            tried: rooms(),
        },
        Waiting::NoBlock {
            family: Family::V4,
            tried: rooms(),
        },
        Waiting::AddressHeld {
            address: v4(),
            by: ordinal(),
        },
        Waiting::AddressOutside {
            address: v6(),
            pools: vec![ip_pool()],
        },
        Waiting::FixedAddressMissing {
            family,
            first_ordinal: 2,
            count: 3,
        },
        Waiting::PoolOverlap {
            range: range(),
            with: external_pool(),
        },
        Waiting::RangeStillHeld {
            address: v4(),
            by: ordinal(),
            held: 4,
        },
        Waiting::NotAdopted,
        Waiting::Queued,
        Waiting::Barred(barred().remove(0)),
        Waiting::Barred(barred().remove(1)),
        Waiting::AddressWithheld {
            address: v4(),
            why: Withheld::Node(n("node-1")),
        },
        Waiting::AddressWithheld {
            address: v4(),
            why: Withheld::Network,
        },
        Waiting::AddressWithheld {
            address: v4(),
            why: Withheld::Broadcast,
        },
        Waiting::AddressWithheld {
            address: v4(),
            why: Withheld::Excluded,
        },
        Waiting::AddressWithheld {
            address: set_aside().address,
            why: Withheld::NamedBy(service()),
        },
    ]
}

pub fn barred() -> Vec<Barred> {
    let pool = ip_pool();
    let namespace = n("shop");
    vec![
        Barred::NotForNamespace {
            pool: pool.clone(),
            namespace: namespace.clone(),
            selector: n("team=web"),
        },
        Barred::OverQuota {
            pool: pool.clone(),
            namespace,
            quota: 10,
            held: 8,
            needed: 3,
        },
        Barred::NotFloating { pool: pool.clone() },
        Barred::AwaitingAgents { pool },
    ]
}

pub fn needs() -> Vec<Need> {
    vec![Need::Pod(pod()), Need::Wanted, Need::Undeclared]
}

pub fn notes() -> Vec<Note> {
    vec![
        Note::NotHeld {
            held_by_uid: Some(n("u2")),
            revision: Some(5),
        },
        Note::WasCooling { former: ordinal() },
        Note::WasHeadroom { of: set() },
        Note::CapacityClamped { asked: -4, used: 0 },
        Note::LeftAlone { objects: 2 },
        Note::Retired { held: 4 },
        Note::Conflict(conflicts().remove(4)),
        Note::Withheld {
            address: v4(),
            by: ordinal(),
            why: Withheld::Broadcast,
        },
    ]
}

pub fn outcome(note: Note) -> Outcome {
    Outcome {
        revision: 5,
        changed: true,
        waiting: vec![Waiting::UnknownPool {
            pools: vec![ip_pool()],
        }],
        granted: vec![Granted {
            pool: ip_pool(),
            first: v4(),
            count: 3,
            ordinal: Some(1),
            revision: 5,
        }],
        moves: vec![Move {
            egress: n("out"),
            address: v6(),
            from: None,
            to: Some(n("node-1")),
        }],
        notes: vec![note],
    }
}

pub fn ineligible() -> Vec<Ineligible> {
    vec![
        Ineligible::NotReady,
        Ineligible::NotLinux,
        Ineligible::SelectorMismatch,
        Ineligible::Drained,
        Ineligible::AtCapacity {
            carried: 4,
            capacity: 4,
        },
        Ineligible::NoAgent,
        Ineligible::Excluded,
    ]
}

pub fn rejections() -> Vec<Rejection> {
    let mut rejections = vec![
        Rejection::Malformed {
            field: n("f"),
            value: n("v"),
            allowed: n("a"),
        },
        Rejection::Immutable {
            pool: ip_pool(),
            field: n("f"),
            held: n("h"),
            asked: n("a"),
        },
        Rejection::OtherSource {
            kind: n("Egress"),
            name: n("out"),
            source_of: manifests(),
        },
        Rejection::StaleTerm { meant: 3, term: 4 },
        Rejection::Unknown {
            kind: n("Node"),
            name: n("node-1"),
        },
        Rejection::PoolExhausted {
            pool: ip_pool(),
            needed: 3,
            free: 2,
            largest_free_run: 1,
        },
        Rejection::AddressHeld {
            address: v4(),
            by: ordinal(),
        },
        Rejection::AddressOutside {
            address: v6(),
            pools: vec![ip_pool()],
        },
        Rejection::OwnerHolds {
            owner: ordinal(),
            address: v4(),
            pool: ip_pool(),
        },
        Rejection::Ineligible {
            node: n("node-1"),
            address: v4(),
            why: Ineligible::AtCapacity {
                carried: 4,
                capacity: 4,
            },
        },
        Rejection::NoRoom {
            node: n("node-1"),
            left: 1,
            carried: 4,
        },
        Rejection::PlacementsChanged { at: 6, changed: 7 },
        Rejection::Policy {
            policy: Policy::ConsistentHash,
            what: n("Pin"),
        },
        Rejection::NotAdopted,
        Rejection::NotAdopting,
        Rejection::OtherMode {
            recorded: Mode::Standalone,
            asked: Mode::Antrea,
        },
        Rejection::Mode {
            mode: Mode::Antrea,
            what: n("Drain"),
            why: n("w"),
        },
        Rejection::WouldUnplace { left: 2, placed: 7 },
        Rejection::NotYet {
            what: n("Drain"),
            needs: 3,
            in_force: 2,
        },
        Rejection::NodeReady { node: n("node-1") },
        Rejection::Barred(barred().remove(1)),
    ];
    let needed = |why| Rejection::StillNeeded {
        id: set(),
        ordinal: 1,
        why,
    };
    rejections.extend(needs().into_iter().map(needed));
    rejections.extend([
        Rejection::OutOfService { node: n("node-1") },
        Rejection::OtherAgent { node: n("node-1") },
        Rejection::NoAgent { node: n("node-1") },
        Rejection::Detached { id: attachment() },
        Rejection::OtherPod { pod: pod() },
        Rejection::Unreserved {
            id: set(),
            ordinal: 1,
            waiting: vec![Waiting::Queued],
        },
        Rejection::InUse {
            address: v4(),
            by: attachment(),
            pod: pod(),
        },
        Rejection::AddressWithheld {
            address: v4(),
            why: Withheld::Network,
        },
        Rejection::MayBeInUse {
            address: v4(),
            pod: pod(),
            node: Some(n("node-1")),
        },
    ]);
    rejections
}

pub fn rows_of_version_7() -> Vec<Row> {
    vec![Row::Ports(ports_row())]
}

fn ports_row() -> PortsRow {
    PortsRow {
        clean: vec![(512, 4_096)],
        certified: vec![(0x0123_4567_89ab_cdef, 16)],
    }
}

fn float() -> Float {
    let mut float = Float::default();
    float.pod.name = n("db-0");
    float.pools = vec![n("lan")];
    float.identity = Some(identity());
    float.node = Some(n("node1"));
    float.pod_ips = vec![v4()];
    float
}

fn floating_row() -> FloatingRow {
    FloatingRow {
        namespace: n("shop"),
        name: n("db-0"),
        node: n("node1"),
        pod_ips: vec![v4()],
        changed: 7,
        ..FloatingRow::default()
    }
}

/// The rows whose layout cluster version 6 has changed.
pub fn rows_of_version_6() -> Vec<Row> {
    let mut row = floating_row();
    row.namespace_labels.insert(n("team"), n("shop"));
    vec![Row::Floating(row)]
}
