//! Logs the changes of an applied entry. The ledger itself logs nothing, because its previews and
//! dry runs would look like decisions.

use std::net::IpAddr;

use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Change, Event, Name, Store};
use tracing::{debug, debug_span};

pub(super) fn log_change(store: &Store, index: u64, change: &Change) {
    let placement = find_egress_ip(&change.event);
    let _span =
        placement.map(|(egress, address)| debug_span!("placement", %egress, %address).entered());
    debug!(
        index,
        revision = change.revision,
        cause = ?change.cause,
        event = ?change.event,
        "changed"
    );

    // Counting visits every Node, so the default level must not pay for it.
    if let Some((_, address)) = placement
        && tracing::enabled!(tracing::Level::DEBUG)
    {
        log_eligibility(store, address);
    }
}

/// The Egress and the IP of a change that concerns a placement. A grant counts, because it is the
/// only change of an IP that finds no Node.
fn find_egress_ip(event: &Event) -> Option<(&Name, IpAddr)> {
    match event {
        Event::Placed {
            egress, address, ..
        }
        | Event::Unplaced {
            egress, address, ..
        }
        | Event::Granted {
            holder: Holder::Egress { name: egress },
            address,
            ..
        } => Some((egress, *address)),
        _ => None,
    }
}

fn log_eligibility(store: &Store, address: IpAddr) {
    let Some(nodes) = store.read(|ledger| ledger.explain_address(address)) else {
        return;
    };
    let policy = store.read(|ledger| ledger.tables().settings().policy);

    debug!(
        ?policy,
        eligible = nodes.eligible,
        not_ready = nodes.not_ready,
        no_agent = nodes.no_agent,
        not_linux = nodes.not_linux,
        selector_mismatch = nodes.selector_mismatch,
        drained = nodes.drained,
        excluded = nodes.excluded,
        at_capacity = nodes.at_capacity,
        "counted the Nodes after the entry"
    );
}
