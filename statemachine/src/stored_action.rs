//! The form in which the log stores an [`Action`].
//!
//! A variant's layout never changes, so an action that has gained a field has several variants
//! here. It is written as the oldest one that can hold it, which every replica that supports the
//! action's cluster version can read.

use std::borrow::Cow;
use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::address_user::Withhold;
use crate::adopt::Adopt;
use crate::attachment::{Attach, AttachClaim, Decline, DeleteAgent, Detach, PutAgent};
use crate::command::{
    DeleteEgress, DeleteNode, DeletePool, Drain, Fence, Grant, LosePod, Observe, Pin, PoolOptions,
    PutEgress, PutNode, PutPool, PutSettings, RaiseRules, Rebalance, ReleaseGrant,
    ReleaseReservation, ReleaseRetained, Reserve, Sweep, Undrain, Unpin,
};
use crate::entry::Action;
use crate::floating::Float;
use crate::ports::PutPorts;
use crate::session::{PutExclusions, PutSessions};
use crate::set_aside::{AttachRetained, RetainPod, SetAside, SetAsideReason};
use crate::settings::AllocationOrder;
use crate::witness::Witnesses;
use crate::{Range, Revision};

/// A variant is stored as its position, so a new one goes at the end. Payloads are borrowed for
/// writing, and owned after reading.
#[derive(Serialize, Deserialize)]
enum StoredAction<'a> {
    PutPool(Cow<'a, PutPool>),
    DeletePool(Cow<'a, DeletePool>),
    Reserve(Cow<'a, Reserve>),
    ReleaseReservation(Cow<'a, ReleaseReservation>),
    Grant(Cow<'a, Grant>),
    ReleaseGrant(Cow<'a, ReleaseGrant>),
    PutEgress(Cow<'a, PutEgress>),
    DeleteEgress(Cow<'a, DeleteEgress>),
    PutNode(Cow<'a, PutNode>),
    DeleteNode(Cow<'a, DeleteNode>),
    Drain(Cow<'a, Drain>),
    Undrain(Cow<'a, Undrain>),
    Pin(Cow<'a, Pin>),
    Unpin(Cow<'a, Unpin>),
    Rebalance(Cow<'a, Rebalance>),
    PutSettings(Cow<'a, PutSettings>),
    Sweep(Cow<'a, Sweep>),
    Observe(Cow<'a, Observe>),
    Adopt(Cow<'a, Adopt>),
    RaiseRules(Cow<'a, RaiseRules>),
    Fence(Cow<'a, Fence>),
    LosePod(Cow<'a, LosePod>),
    ReleaseRetained(Cow<'a, ReleaseRetained>),
    PutAgent(Cow<'a, PutAgent>),
    DeleteAgent(Cow<'a, DeleteAgent>),
    Attach(Cow<'a, Attach>),
    Detach(Cow<'a, Detach>),
    PutSessions(Cow<'a, PutSessions>),
    PutWitnesses(Cow<'a, Witnesses>),
    PutExclusions(Cow<'a, PutExclusions>),
    Extended(Extended<'a>),
    Decline(Cow<'a, Decline>),
    AttachClaim(Cow<'a, AttachClaim>),
    SetAside(Cow<'a, [SetAside]>),
    ReleaseSetAside(Cow<'a, [IpAddr]>),
    AttachRetained(Cow<'a, AttachRetained>),
    RetainPod(Cow<'a, RetainPod>),
    Withhold(Cow<'a, Withhold>),
    PutAllocationOrder(Cow<'a, AllocationOrder>),
    SetAsideFor(SetAsideReason, Cow<'a, [SetAside]>),
    Confirm(Cow<'a, [(IpAddr, Revision)]>),
    Float(Cow<'a, Float>),
    PutPorts(Cow<'a, PutPorts>),
}

/// The declarations with the fields that cluster versions 2 and 5 have added.
#[derive(Serialize, Deserialize)]
enum Extended<'a> {
    Pool {
        put: Cow<'a, PutPool>,
        exclude: Cow<'a, [Range]>,
    },
    Node {
        put: Cow<'a, PutNode>,
        addresses: Cow<'a, [IpAddr]>,
    },
    ZonalEgress(Cow<'a, PutEgress>),
    PoolWithOptions {
        put: Cow<'a, PutPool>,
        exclude: Cow<'a, [Range]>,
        options: Cow<'a, PoolOptions>,
    },
}

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredAction::from(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Action, D::Error> {
        StoredAction::deserialize(deserializer).map(Action::from)
    }
}

/// Converts in both directions. The arguments are the actions that have only one stored variant.
macro_rules! convert {
    ($($same:ident),*) => {
        impl<'a> From<&'a Action> for StoredAction<'a> {
            fn from(action: &'a Action) -> StoredAction<'a> {
                match action {
                    $(Action::$same(payload) => StoredAction::$same(Cow::Borrowed(payload)),)*
                    Action::PutPool { put, exclude, options } => store_pool(put, exclude, options),
                    Action::PutNode { put, addresses } => store_node(put, addresses),
                    Action::PutEgress { put, is_zonal } => store_egress(put, *is_zonal),
                    Action::SetAside(reason, items) => store_set_aside(*reason, items),
                }
            }
        }

        impl From<StoredAction<'_>> for Action {
            fn from(stored: StoredAction<'_>) -> Action {
                match stored {
                    $(StoredAction::$same(payload) => Action::$same(payload.into_owned()),)*
                    StoredAction::PutPool(put) => Action::from(put.into_owned()),
                    StoredAction::PutNode(put) => Action::from(put.into_owned()),
                    StoredAction::PutEgress(put) => Action::from(put.into_owned()),
                    StoredAction::Extended(extended) => read_extended(extended),
                    StoredAction::SetAside(items) => {
                        Action::SetAside(SetAsideReason::Unknown, items.into_owned())
                    }
                    StoredAction::SetAsideFor(reason, items) => {
                        Action::SetAside(reason, items.into_owned())
                    }
                }
            }
        }
    };
}

convert! {
    DeletePool, Reserve, ReleaseReservation, Grant, ReleaseGrant, DeleteEgress, DeleteNode, Drain,
    Undrain, Pin, Unpin, Rebalance, PutSettings, Sweep, Observe, Adopt, RaiseRules, Fence, LosePod,
    ReleaseRetained, PutAgent, DeleteAgent, Attach, Detach, PutSessions, PutWitnesses,
    PutExclusions, Decline, AttachClaim, ReleaseSetAside, AttachRetained, RetainPod, Withhold,
    PutAllocationOrder, Confirm, Float, PutPorts
}

fn store_pool<'a>(
    put: &'a PutPool,
    exclude: &'a [Range],
    options: &'a PoolOptions,
) -> StoredAction<'a> {
    let put = Cow::Borrowed(put);
    let exclude = Cow::Borrowed(exclude);
    if !options.is_default() {
        let options = Cow::Borrowed(options);
        StoredAction::Extended(Extended::PoolWithOptions {
            put,
            exclude,
            options,
        })
    } else if !exclude.is_empty() {
        StoredAction::Extended(Extended::Pool { put, exclude })
    } else {
        StoredAction::PutPool(put)
    }
}

fn store_node<'a>(put: &'a PutNode, addresses: &'a [IpAddr]) -> StoredAction<'a> {
    let put = Cow::Borrowed(put);
    if addresses.is_empty() {
        StoredAction::PutNode(put)
    } else {
        let addresses = Cow::Borrowed(addresses);
        StoredAction::Extended(Extended::Node { put, addresses })
    }
}

fn store_egress(put: &PutEgress, is_zonal: bool) -> StoredAction<'_> {
    let put = Cow::Borrowed(put);
    if is_zonal {
        StoredAction::Extended(Extended::ZonalEgress(put))
    } else {
        StoredAction::PutEgress(put)
    }
}

fn store_set_aside(reason: SetAsideReason, items: &[SetAside]) -> StoredAction<'_> {
    let items = Cow::Borrowed(items);
    if reason == SetAsideReason::Unknown {
        StoredAction::SetAside(items)
    } else {
        StoredAction::SetAsideFor(reason, items)
    }
}

fn read_extended(extended: Extended<'_>) -> Action {
    match extended {
        Extended::Pool { put, exclude } => Action::PutPool {
            put: put.into_owned(),
            exclude: exclude.into_owned(),
            options: PoolOptions::default(),
        },
        Extended::PoolWithOptions {
            put,
            exclude,
            options,
        } => Action::PutPool {
            put: put.into_owned(),
            exclude: exclude.into_owned(),
            options: options.into_owned(),
        },
        Extended::Node { put, addresses } => Action::PutNode {
            put: put.into_owned(),
            addresses: addresses.into_owned(),
        },
        Extended::ZonalEgress(put) => Action::PutEgress {
            put: put.into_owned(),
            is_zonal: true,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{self, Kind};
    use crate::command::{Kubelet, Labels};

    fn read(stored: &StoredAction<'_>) -> Action {
        let frame = codec::encode(Kind::LogEntry, stored).expect("it encodes");
        codec::decode(Kind::LogEntry, &frame).expect("it decodes")
    }

    /// No release writes these forms.
    #[test]
    fn a_newer_variant_without_its_new_field_reads_as_the_older_one() {
        let put = PutNode {
            name: "n".into(),
            uid: "u".into(),
            labels: Labels::new(),
            ready: true,
            capacity: None,
            kubelet: Kubelet::Ready,
        };
        let without_addresses = StoredAction::Extended(Extended::Node {
            put: Cow::Borrowed(&put),
            addresses: Cow::default(),
        });
        let node = StoredAction::PutNode(Cow::Borrowed(&put));
        assert_eq!(read(&without_addresses), read(&node));

        let without_reason = StoredAction::SetAsideFor(SetAsideReason::Unknown, Cow::default());
        let set_aside = StoredAction::SetAside(Cow::default());
        assert_eq!(read(&without_reason), read(&set_aside));
    }
}
