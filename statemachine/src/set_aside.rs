//! Commands and rows that keep an address for an owner that is absent
//! (`spec/27-returning-owners.md`).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::attachment::Attach;
use crate::holder::{Holder, PodRef};
use crate::object::PoolId;
use crate::{Millis, Name};

/// How long addresses wait for an owner that a restore or a pool's deletion has separated from
/// them: seven days.
pub const RETURN_PERIOD: Millis = 7 * 24 * 60 * 60 * 1000;

/// How long a freed floating IP stays in its Namespace: conntrack's timeout of a UDP stream.
pub const QUARANTINE_PERIOD: Millis = 2 * 60 * 1000;

/// The maximum number of addresses in one `SetAside` or `ReleaseSetAside`.
pub const ADDRESSES_MAX: usize = 256;

/// Why an address is set aside: R27.16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SetAsideReason {
    /// Its pool has a cool-down, or its owner gave it up.
    CoolDown,
    /// Its owner was deleted with `holdfast.dev/when-deleted`.
    Retention,
    /// Its owner was missing after a restore.
    Restore,
    /// A returning object records it.
    Record,
    /// A running Pod has it, and is being imported.
    Import,
    /// Another host answered for it.
    Conflict,
    /// Its pool was deleted or lost it.
    PoolChange,
    /// A deleted Pod may still run with it.
    InUse,
    /// No reason is stored below cluster version 5, or in mode antrea.
    Unknown,
    /// It was a floating IP a moment ago, so only its Namespace can get it.
    Quarantine,
    /// A mock next cluster version introduces it, for the tests of upgrades.
    #[cfg(feature = "next-rules")]
    Remark,
}

impl SetAsideReason {
    /// Every reason.
    pub const ALL: &[SetAsideReason] = &[
        SetAsideReason::CoolDown,
        SetAsideReason::Retention,
        SetAsideReason::Restore,
        SetAsideReason::Record,
        SetAsideReason::Import,
        SetAsideReason::Conflict,
        SetAsideReason::PoolChange,
        SetAsideReason::InUse,
        SetAsideReason::Quarantine,
        SetAsideReason::Unknown,
    ];

    /// The name in the API and the CLI.
    pub fn name(self) -> &'static str {
        self.name_and_description().0
    }

    /// A clause that explains the name.
    pub fn describe(self) -> &'static str {
        self.name_and_description().1
    }

    fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            SetAsideReason::CoolDown => (
                "cool-down",
                "its pool has a cool-down, or its owner gave it up",
            ),
            SetAsideReason::Retention => (
                "retention",
                "its owner was deleted with holdfast.dev/when-deleted",
            ),
            SetAsideReason::Restore => ("restore", "its owner was missing after a restore"),
            SetAsideReason::Record => ("record", "a returning object records it"),
            SetAsideReason::Import => ("import", "a running Pod has it, and is being imported"),
            SetAsideReason::Conflict => ("conflict", "another host answered for it"),
            SetAsideReason::PoolChange => ("pool-change", "its pool was deleted or lost it"),
            SetAsideReason::InUse => ("in-use", "a deleted Pod may still run with it"),
            SetAsideReason::Quarantine => (
                "quarantine",
                "it was a floating IP a moment ago, so only its Namespace can get it",
            ),
            #[cfg(feature = "next-rules")]
            SetAsideReason::Remark => ("remark", "a test has asked for it"),
            SetAsideReason::Unknown => ("unknown", "no reason is stored, as in mode antrea"),
        }
    }
}

/// One address of an [`Action::SetAside`](crate::Action::SetAside).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAside {
    /// The address.
    pub address: IpAddr,
    /// Its pool, which need not exist yet.
    pub pool: PoolId,
    /// The owner that gets the address back.
    pub owner: Holder,
    /// How long it is set aside, in milliseconds.
    pub duration: Millis,
    /// Whether others are refused the address even if the pool has no other: R4.22.
    pub strict: bool,
    /// The holder, or previous holder, that gives the address up. An address with any other is
    /// skipped.
    pub from: Option<Holder>,
}

impl SetAside {
    /// Sets a free address aside for [`RETURN_PERIOD`]. Others still get it as a last resort.
    pub fn new(address: IpAddr, pool: PoolId, owner: Holder) -> SetAside {
        SetAside {
            address,
            pool,
            owner,
            duration: RETURN_PERIOD,
            strict: false,
            from: None,
        }
    }

    /// Refuses the address to all others, for this many milliseconds.
    #[must_use]
    pub fn strictly_for(self, duration: Millis) -> SetAside {
        SetAside {
            duration,
            strict: true,
            ..self
        }
    }

    /// Takes the address from its holder, or from its previous holder.
    #[must_use]
    pub fn taken_from(self, holder: Holder) -> SetAside {
        SetAside {
            from: Some(holder),
            ..self
        }
    }
}

/// The name under which a Pod's addresses outlive it, and for how long: R27.10.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodIdentity {
    /// The name, within the Pod's Namespace.
    pub name: Name,
    /// How long the addresses are set aside after their release, in milliseconds.
    pub retention: Millis,
}

impl PodIdentity {
    /// An identity whose addresses are set aside for `retention` milliseconds.
    pub fn new(name: Name, retention: Millis) -> PodIdentity {
        PodIdentity { name, retention }
    }

    /// The owner for which a Pod's address is set aside: that Pod under this identity's name.
    pub fn successor_of(&self, holder: &Holder) -> Holder {
        let mut successor = holder.clone();
        if let Holder::Pod { pod, .. } = &mut successor {
            pod.name = self.name.clone();
        }
        successor
    }
}

/// See [`Action::AttachRetained`](crate::Action::AttachRetained).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRetained {
    /// The interface, and the pools of its network.
    pub attach: Attach,
    /// The Pod's identity.
    pub identity: PodIdentity,
}

impl AttachRetained {
    /// An `Attach` for a Pod with an identity.
    pub fn new(attach: Attach, identity: PodIdentity) -> AttachRetained {
        AttachRetained { attach, identity }
    }
}

/// See [`Action::RetainPod`](crate::Action::RetainPod).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainPod {
    /// The Pod. Its `container_id` and `interface` are ignored.
    pub pod: PodRef,
    /// Its identity. With `None`, its addresses are released as usual.
    pub identity: Option<PodIdentity>,
}

impl RetainPod {
    /// Sets or clears the identity of a Pod.
    pub fn new(pod: PodRef, identity: Option<PodIdentity>) -> RetainPod {
        RetainPod { pod, identity }
    }
}

/// The identity of the Pod that holds an address: R27.10.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityRow {
    /// The Pod's Namespace.
    pub namespace: Name,
    /// The identity.
    pub identity: PodIdentity,
}

impl IdentityRow {
    /// The row of an identity in a Namespace.
    pub fn new(namespace: Name, identity: PodIdentity) -> IdentityRow {
        IdentityRow {
            namespace,
            identity,
        }
    }
}
