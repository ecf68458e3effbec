//! Withholds the IPs that Services, Cilium policies, IPAMClaims and the Pods of running VMs name
//! (R25.16).

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::launcher::Launcher;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_statemachine::address_user::{AddressUser, UserKind, Withhold};
use holdfast_statemachine::{Action, Ledger, Name, address};

use super::reconciler::Reconciler;
use crate::watch::SyncState;

/// The most addresses of one Pod. Its author can write any number into its annotation.
const PER_POD_MAX: usize = 32;

/// The command that records the addresses that an object names. `None` if the ledger has them.
pub(super) fn plan_withholding(
    ledger: &Ledger,
    user: AddressUser,
    mut addresses: Vec<IpAddr>,
) -> Option<Action> {
    addresses.sort_unstable();
    addresses.dedup();
    addresses.truncate(Withhold::ADDRESSES_MAX);

    let recorded = ledger
        .tables()
        .named_addresses()
        .get(&user)
        .map_or(&[][..], |row| &row.addresses);
    (recorded != addresses).then(|| Action::Withhold(Withhold::new(user, addresses)))
}

/// The same for a complete list of the objects of some kinds.
pub(super) fn plan_withholding_all(
    ledger: &Ledger,
    kinds: &[UserKind],
    mut listed: BTreeMap<AddressUser, Vec<IpAddr>>,
) -> Vec<Action> {
    for user in ledger
        .tables()
        .named_addresses()
        .keys()
        .filter(|user| kinds.contains(&user.kind))
    {
        listed.entry(user.clone()).or_default();
    }

    // An address that moves from one to another must not be free in between.
    let mut listed: Vec<_> = listed.into_iter().collect();
    listed.sort_by_key(|(user, addresses)| {
        ledger
            .tables()
            .named_addresses()
            .get(user)
            .is_some_and(|row| {
                row.addresses
                    .iter()
                    .any(|address| !addresses.contains(address))
            })
    });
    listed
        .into_iter()
        .filter_map(|(user, addresses)| plan_withholding(ledger, user, addresses))
        .collect()
}

/// The kinds in the cache that name addresses.
const KINDS: [(Kind, UserKind); 3] = [
    (Kind::Pod, UserKind::VmPod),
    (Kind::IpamClaim, UserKind::IpamClaim),
    (Kind::CiliumPolicy, UserKind::CiliumPolicy),
];

/// `None` if the object cannot be read, and so may name anything.
fn list_named_addresses(live: &Live) -> Option<Vec<IpAddr>> {
    Some(match live.object.as_ref().ok()? {
        Object::Pod(pod) if pod.has_sandbox() && Launcher::from_pod(&pod.metadata).is_some() => {
            let secondary = pod
                .reported_addresses()
                .into_iter()
                .filter(|shown| shown.network.is_some());
            secondary
                .map(|shown| shown.address)
                .take(PER_POD_MAX)
                .collect()
        }
        Object::IpamClaim(claim) => {
            let parse = |text: &Name| address::parse(text.split('/').next()?).ok();
            claim.status.ips.iter().filter_map(parse).collect()
        }
        Object::CiliumPolicy(policy) => policy.named_addresses().collect(),
        _ => Vec::new(),
    })
}

impl Reconciler {
    /// The objects for which the ledger withholds addresses. Those that are gone must be reconciled
    /// too.
    pub(crate) fn list_naming_objects(&self) -> Vec<Key> {
        self.ledger.read(|ledger| {
            let keys = ledger.tables().named_addresses().keys().filter_map(|user| {
                let (kind, _) = KINDS.into_iter().find(|(_, kind)| *kind == user.kind)?;
                Some(Key {
                    kind,
                    namespace: user.namespace.clone(),
                    name: user.name.clone(),
                })
            });
            keys.collect()
        })
    }

    /// The command that withholds what a cached or deleted object names, if the ledger needs one.
    pub(super) fn plan_withholding_for(&self, key: &Key) -> Option<Action> {
        let (_, kind) = KINDS.into_iter().find(|(kind, _)| *kind == key.kind)?;
        let addresses = match self.objects.cache.get(key) {
            Some(live) => list_named_addresses(&live)?,
            None if self.is_list_complete(key.kind) => Vec::new(),
            None => return None,
        };

        let user = AddressUser::new(kind, key.namespace.clone(), key.name.clone());
        self.ledger
            .read(|ledger| plan_withholding(ledger, user, addresses))
    }

    fn is_list_complete(&self, kind: Kind) -> bool {
        !kind.is_optional()
            || matches!(
                self.objects.cache.sync_state(kind),
                Some(SyncState::Synced | SyncState::Missing)
            )
    }
}
