//! Address conflicts that keep a Pod from starting: another host or Pod uses the IP.

use holdfast_statemachine::address_user::{AddressUser, Withhold};
use holdfast_statemachine::attachment::{Attach, Decline, Detach};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Family, Ledger, Name, Rejection, address};

/// Six pairs of hexadecimal digits. The text ends up in Events and on terminals.
fn is_mac(text: &str) -> bool {
    text.len() == 17
        && text
            .split(':')
            .all(|pair| pair.len() == 2 && pair.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Builds the Decline commands that follow these Detaches. `conflicts` has a MAC address for each
/// IP.
///
/// A Node can decline only the addresses of its own sandboxes. Others are skipped rather than
/// rejected, because the Detaches must still succeed.
pub fn build_decline_actions<'a>(
    ledger: &Ledger,
    detaches: &[Action],
    conflicts: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Vec<Action> {
    let decline = |(address, mac): (&String, &String)| {
        let address = address::parse(address).ok().filter(|_| is_mac(mac))?;
        let ends = |id| {
            detaches.iter().any(
                |action| matches!(action, Action::Detach(Detach { id: ended, .. }) if ended == id),
            )
        };
        let (id, row) = ledger.attachments_of(address).find(|(id, _)| ends(*id))?;
        Some(Decline {
            node: id.node.clone(),
            pod: row.pod.clone(),
            address,
            mac: mac.as_str().into(),
        })
    };
    let mut declines: Vec<Decline> = conflicts.into_iter().filter_map(decline).collect();
    // An address has many spellings.
    declines.sort_by_key(|decline| decline.address);
    declines.dedup_by_key(|decline| decline.address);
    declines.into_iter().map(Action::Decline).collect()
}

/// The command that withholds those IPs of a running sandbox for which it has no attachment.
pub fn build_report(ledger: &Ledger, running: &Attach) -> Action {
    let Attach { id, pod, .. } = running;
    let mut addresses = running.addresses.clone();
    addresses.retain(|address| {
        ledger
            .attachments_of(*address)
            .all(|(other, _)| other != id)
    });
    addresses.truncate(Family::ALL.len());

    let sandbox = AddressUser::for_sandbox(id.node.clone(), id.fingerprint(), pod);
    Action::Withhold(Withhold::new(sandbox, addresses))
}

/// Explains why a Pod's IPAMClaim has another IP than the Pod requests.
pub fn explain_unmoved_claim(rejection: &Rejection, attach: &Attach) -> String {
    let Rejection::OwnerHolds { owner, address, .. } = rejection else {
        return rejection.to_string();
    };
    let requested: Vec<String> = attach.addresses.iter().map(ToString::to_string).collect();
    format!(
        "{owner} still has {address}, not {}: see its status and Events",
        requested.join(", ")
    )
}

/// Explains why a second NIC cannot use the IPAMClaim of the interface `first`.
pub fn explain_shared_claim(claim: &Name, first: &Name) -> String {
    format!(
        "interface {first} of this Pod already has the IP of IPAMClaim {claim}: give each NIC a network of its own"
    )
}

/// Adds the cause or the remedy to a rejection, if another Pod has the address or the pool's ranges
/// are not in effect.
pub fn explain_rejection(ledger: &Ledger, rejection: &Rejection) -> Option<String> {
    if let Rejection::PoolExhausted { pool, .. } = rejection {
        return Some(format!(
            "{pool} has no free IP, because its ranges are not in effect: {}",
            ledger.pool_waiting(pool)?
        ));
    }
    let Rejection::AddressHeld {
        address,
        by: Holder::Pod { .. },
    } = rejection
    else {
        return None;
    };
    let Some((id, _)) = ledger.attachments_of(*address).next() else {
        return Some(format!(
            "{rejection} until that Pod is deleted; if its Node is dead, power it off and fence it"
        ));
    };
    let node = &id.node;
    Some(format!(
        "{rejection} on Node {node} until that Pod is deleted; if the Node is dead, power it off and run `holdfast node \
         fence {node}`"
    ))
}
