//! Finds the addresses that differ from those that their owner had.

use std::net::IpAddr;

use holdfast_k8s_translate::record::{Record, Slot};
use holdfast_statemachine::ledger::IpState;
use holdfast_statemachine::row::{GrantRow, Holder};
use holdfast_statemachine::{Ledger, Revision};

use crate::ledger::term_ledger::TermLedger;

/// The most lookups in the history for one object. They are enough to find that it was renumbered.
const LOOKUPS_MAX: usize = 64;

/// The pairs of a previous address and its replacement, among the grants after the revision
/// `checked`.
///
/// The object's record says what it had. Without an entry there, the history does, for the grants
/// of this session.
pub fn find_renumbered(
    ledger: &TermLedger,
    held: &[(IpAddr, GrantRow)],
    record: &Record,
    checked: Revision,
) -> Vec<(IpAddr, IpAddr)> {
    let mut pairs = Vec::new();
    let mut lookups = 0;
    for (address, grant) in held
        .iter()
        .filter(|(_, grant)| grant.stamp.revision > checked)
    {
        let mut had = record
            .get(&Slot::of(&grant.holder, *address))
            .map(|(had, _)| *had);
        if had.is_none() && grant.stamp.revision > ledger.start_revision() && lookups < LOOKUPS_MAX
        {
            lookups += 1;
            had = find_previous_address(ledger, *address, grant, held.len());
            had = had.or_else(|| {
                ledger.read(|ledger| find_address_of_predecessor(ledger, *address, grant))
            });
        }
        pairs.extend(had.filter(|had| had != address).map(|had| (had, *address)));
    }
    pairs
}

/// `count` is the number of addresses that the owner holds.
fn find_previous_address(
    ledger: &TermLedger,
    address: IpAddr,
    grant: &GrantRow,
    count: usize,
) -> Option<IpAddr> {
    let slot = Slot::of(&grant.holder, address);
    // An Egress has at most one IP of each pool.
    let is_by_pool = count > 1 && matches!(grant.holder, Holder::Egress { .. });

    let released = ledger.recent_releases(&grant.holder).into_iter();
    // An ordinal releases a superseded address after it has got the replacement.
    let mut released =
        released.filter(|(.., holder)| !matches!(holder, Holder::Ordinal { former: true, .. }));
    let (had, ..) = released.find(|(had, pool, holder)| {
        Slot::of(holder, *had) == slot && (!is_by_pool || *pool == grant.pool)
    })?;
    Some(had)
}

/// The address that is still set aside for a Pod's identity. The history has it under another Pod's
/// name.
fn find_address_of_predecessor(
    ledger: &Ledger,
    address: IpAddr,
    grant: &GrantRow,
) -> Option<IpAddr> {
    let IpState::Held { identity, .. } = ledger.ip_state(address) else {
        return None;
    };
    let successor = identity?.successor_of(&grant.holder);
    let slot = Slot::of(&successor, address);

    let mut candidates = ledger.list_addresses_set_aside_for(&successor).into_iter();
    candidates.find(|had| {
        let set_aside = ledger.ip_state(*had).into_set_aside();
        set_aside.is_some_and(|set_aside| Slot::of(&set_aside.owner, *had) == slot)
    })
}
