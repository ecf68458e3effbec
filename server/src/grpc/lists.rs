//! Paginated lists. A page token is the last item's key, with its parts joined by newlines, which
//! no name contains.

use std::net::IpAddr;
use std::ops::Bound;

use holdfast_api::v1;
use holdfast_statemachine::attachment::AttachmentId;
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::row::SetAsideReason;
use holdfast_statemachine::row::{EgressItemRow, EgressRow, GrantRow, Holder};
use holdfast_statemachine::{Ledger, Name, PoolId, PoolKind};

use super::page::{self, PageRequest};
use super::views;
use crate::wire::{Invalid, Subject, Wire, Within};

/// The items of one page, and the token of the next page.
pub type Page<T> = (Vec<T>, String);

/// The key range that starts after `after`, but not below `least`.
fn range_after<K: Ord>(after: Option<K>, least: Option<K>) -> (Bound<K>, Bound<K>) {
    let first = match (after, least) {
        (Some(after), least) if least.as_ref().is_none_or(|least| after >= *least) => {
            Bound::Excluded(after)
        }
        (_, Some(least)) => Bound::Included(least),
        (_, None) => Bound::Unbounded,
    };
    (first, Bound::Unbounded)
}

/// Merges two sorted key sequences without duplicates.
fn merge_sorted<'a, K: Ord + 'a>(
    one: impl Iterator<Item = &'a K>,
    other: impl Iterator<Item = &'a K>,
) -> impl Iterator<Item = &'a K> {
    let mut one = one.peekable();
    let mut other = other.peekable();
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(first), Some(second)) if first == second => {
            other.next();
            one.next()
        }
        (Some(first), Some(second)) if second < first => other.next(),
        (Some(_), _) => one.next(),
        (None, _) => other.next(),
    })
}

/// Adds the cost of reading a row, which is higher if it is returned.
fn with_read_cost<K, T>(key: K, item: Option<T>) -> (K, usize, Option<T>) {
    (key, if item.is_some() { page::ITEM_COST } else { 1 }, item)
}

fn non_empty_name(name: &str) -> Option<Name> {
    (!name.is_empty()).then(|| Name::from(name))
}

/// Splits a page token into its two parts.
fn split_page_token(part: &PageRequest) -> Result<Option<(&str, &str)>, Invalid> {
    if part.after.is_empty() {
        return Ok(None);
    }
    part.after
        .split_once('\n')
        .map(Some)
        .ok_or_else(|| part.invalid_token_error())
}

/// Lists pools by kind and name. Empty filters match all.
pub fn list_pools(
    ledger: &Ledger,
    part: &PageRequest,
    kind: &str,
    name: &str,
) -> Result<Page<v1::Pool>, Invalid> {
    let kind = (!kind.is_empty())
        .then(|| PoolKind::from_message(kind.to_owned()))
        .transpose()
        .within("kind")?;
    let after = split_page_token(part)?.map(|(kind, name)| {
        let kind =
            PoolKind::from_message(kind.to_owned()).map_err(|_| part.invalid_token_error())?;
        Ok(PoolId {
            kind,
            name: Name::from(name),
        })
    });
    let least = kind.map(|kind| PoolId {
        kind,
        name: Name::default(),
    });
    let rows = range_after(after.transpose()?, least);
    let tables = ledger.tables();
    let ids = merge_sorted(
        tables.pools().range(rows.clone()).map(|(id, _)| id),
        tables.retired().range(rows).map(|(id, _)| id),
    );
    let ids = ids.take_while(|id| kind.is_none_or(|kind| id.kind == kind));
    let shown = ids.map(|id| {
        with_read_cost(
            id,
            (name.is_empty() || *id.name == *name)
                .then(|| views::encode_pool(ledger, id))
                .flatten(),
        )
    });
    Ok(part.fill_page_from_rows(shown, |id| format!("{}\n{}", id.kind.to_message(), id.name)))
}

/// Lists reservations by namespace and name. A reservation requested by name includes its ordinals,
/// page by page.
pub fn list_reservations(
    ledger: &Ledger,
    part: &PageRequest,
    namespace: &str,
    name: &str,
) -> Result<Page<v1::Reservation>, Invalid> {
    let id = |namespace: &str, name: &str| ReservationId::from_encoded(namespace, name);
    if !name.is_empty() {
        return get_reservation_with_ordinals(ledger, part, &id(namespace, name));
    }
    let after = split_page_token(part)?.map(|(namespace, name)| id(namespace, name));
    let least = non_empty_name(namespace).map(ReservationId::start_of_namespace);
    let rows = ledger
        .tables()
        .reservations()
        .range(range_after(after, least));
    let rows = rows.take_while(|(id, _)| namespace.is_empty() || *id.namespace == *namespace);
    let shown = rows.map(|(id, row)| {
        let shown = views::encode_reservation(ledger, id, row);
        // Converting it reads all its addresses and Pods.
        (
            id,
            page::ITEM_COST + (shown.addresses + shown.pods) as usize,
            Some(shown),
        )
    });
    Ok(part.fill_page_from_rows(shown, |id| {
        format!("{}\n{}", id.namespace, id.encoded_name())
    }))
}

fn get_reservation_with_ordinals(
    ledger: &Ledger,
    part: &PageRequest,
    id: &ReservationId,
) -> Result<Page<v1::Reservation>, Invalid> {
    let Some(row) = ledger.tables().reservations().get(id) else {
        return Ok(Page::default());
    };
    let after: Option<u32> = match part.after.as_str() {
        "" => None,
        token => Some(token.parse().map_err(|_| part.invalid_token_error())?),
    };
    let mut shown = match after {
        None => views::encode_reservation(ledger, id, row),
        Some(_) => v1::Reservation {
            namespace: id.namespace.to_string(),
            name: id.encoded_name().to_string(),
            ..v1::Reservation::default()
        },
    };
    // Read one ordinal more than a page may hold, to learn whether more follow.
    let part = PageRequest {
        size: part.size.min(page::ITEMS_MAX),
        after: String::new(),
    };
    let ordinals = views::encode_ordinals(ledger, (id, row), after, part.size + 1);
    let (ordinals, next) =
        part.fill_page(ordinals.into_iter().map(|it| (it.ordinal.to_string(), it)));
    shown.ordinals = ordinals;
    Ok((vec![shown], next))
}

/// Lists Egresses by name, optionally filtered by Node, pool or name.
pub fn list_egresses(
    ledger: &Ledger,
    part: &PageRequest,
    request: &v1::ListEgressesRequest,
) -> Page<v1::Egress> {
    let v1::ListEgressesRequest {
        node, pool, name, ..
    } = request;
    let tables = ledger.tables();
    let of_pool = |row: &EgressRow| {
        row.items
            .iter()
            .any(|item| item.pool.as_deref() == Some(pool))
    };
    let node_of = |item: &EgressItemRow| Some(&tables.placements().get(&item.granted()?)?.node);
    let on_node = |row: &EgressRow| {
        row.items
            .iter()
            .filter_map(node_of)
            .any(|on| **on == **node)
    };
    let rows = tables.egresses().range(range_after(
        non_empty_name(&part.after),
        non_empty_name(name),
    ));
    let rows = rows.take_while(|(key, _)| name.is_empty() || ***key == **name);
    let shown = rows.map(|(name, row)| {
        let wanted = (pool.is_empty() || of_pool(row)) && (node.is_empty() || on_node(row));
        with_read_cost(
            name,
            wanted.then(|| views::encode_egress(ledger, name, row)),
        )
    });
    part.fill_page_from_rows(shown, ToString::to_string)
}

/// Nodes by name. A Node requested by name includes its egress IPs.
pub fn list_nodes(ledger: &Ledger, part: &PageRequest, name: &str) -> Page<v1::Node> {
    let rows = ledger.tables().nodes().range(range_after(
        non_empty_name(&part.after),
        non_empty_name(name),
    ));
    let rows = rows.take_while(|(key, _)| name.is_empty() || ***key == *name);
    let shown = rows.map(|(key, row)| {
        let addresses = if name.is_empty() {
            Vec::new()
        } else {
            ledger.egress_ips_on(key)
        };
        let addresses = views::encode_held_addresses(ledger, addresses);
        with_read_cost(
            key,
            Some(v1::Node {
                addresses,
                ..views::encode_node(ledger, key, row)
            }),
        )
    });
    part.fill_page_from_rows(shown, ToString::to_string)
}

/// Lists attachments by Node, container and interface, optionally for one Node. The page token is
/// JSON, because the ledger accepts any text as a container ID.
pub fn list_attachments(
    ledger: &Ledger,
    part: &PageRequest,
    node: &str,
) -> Result<Page<v1::Attachment>, Invalid> {
    let after = (!part.after.is_empty()).then(|| serde_json::from_str::<AttachmentId>(&part.after));
    let after = after.transpose().map_err(|_| part.invalid_token_error())?;
    let least = non_empty_name(node).map(|node| AttachmentId {
        node,
        ..AttachmentId::default()
    });
    let rows = ledger
        .tables()
        .attachments()
        .range(range_after(after, least));
    let rows = rows.take_while(|(id, _)| node.is_empty() || *id.node == *node);
    let shown = rows.map(|(id, row)| with_read_cost(id, Some(views::encode_attachment(id, row))));
    Ok(part.fill_page_from_rows(shown, |id| {
        serde_json::to_string(id).expect("an id consists of texts")
    }))
}

fn parse_address_token(part: &PageRequest) -> Result<Option<IpAddr>, Invalid> {
    (!part.after.is_empty())
        .then(|| part.after.parse())
        .transpose()
        .map_err(|_| part.invalid_token_error())
}

/// Lists the addresses that are set aside and match all of these subjects, in ascending order.
pub fn list_set_aside(
    ledger: &Ledger,
    part: &PageRequest,
    of: &[Subject],
    reasons: &[SetAsideReason],
) -> Result<Page<v1::SetAsideAddress>, Invalid> {
    let rows = ledger.list_set_aside(range_after(parse_address_token(part)?, None));
    let shown = rows.map(|(address, set_aside)| {
        let matches_subjects = of.iter().all(|subject| match subject {
            Subject::Address(only) => *only == address,
            _ => subject.is_pool(&set_aside.pool) || subject.is_holder(&set_aside.owner),
        });
        // `ReleaseSetAside` cannot free an address that may be in use, so it is listed only on request.
        let matches_reasons = match reasons {
            [] => set_aside.reason != SetAsideReason::InUse,
            _ => reasons.iter().all(|reason| *reason == set_aside.reason),
        };

        let wanted = matches_subjects && matches_reasons;
        with_read_cost(
            address,
            wanted.then(|| views::encode_set_aside(address, &set_aside)),
        )
    });
    Ok(part.fill_page_from_rows(shown, ToString::to_string))
}

/// Lists the held addresses that match all of these subjects, in ascending order.
pub fn list_addresses(
    ledger: &Ledger,
    part: &PageRequest,
    of: &[Subject],
) -> Result<Page<v1::HeldAddress>, Invalid> {
    let after = parse_address_token(part)?;
    let only = of.iter().find_map(|subject| match subject {
        Subject::Address(address) => Some(*address),
        _ => None,
    });
    let rows = ledger.tables().grants().range(range_after(after, only));
    let rows = rows.take_while(|(address, _)| only.is_none_or(|only| only == *address));
    let shown = rows.map(|(address, row)| {
        let wanted = of
            .iter()
            .all(|subject| matches_subject(ledger, subject, address, &row));
        with_read_cost(
            address,
            wanted.then(|| views::encode_held_address(ledger, address, &row)),
        )
    });
    Ok(part.fill_page_from_rows(shown, ToString::to_string))
}

/// Whether a subject is this held address, its pool, its holder, the Pod that uses it, or its Node.
fn matches_subject(ledger: &Ledger, subject: &Subject, address: IpAddr, row: &GrantRow) -> bool {
    match (subject, &row.holder) {
        (Subject::Address(only), _) => *only == address,
        (Subject::Pool(..), _) => subject.is_pool(&row.pool),
        (Subject::Node(node), _) => ledger
            .tables()
            .placements()
            .get(&address)
            .is_some_and(|row| row.node == *node),
        (Subject::Pod(namespace, name), Holder::Ordinal { id, ordinal, .. }) => {
            let row = ledger.tables().ordinals().get(&(id.clone(), *ordinal));
            let bound = row.and_then(|row| row.pod).map(|bound| bound.pod);
            bound.is_some_and(|pod| pod.namespace == *namespace && pod.name == *name)
        }
        (_, holder) => subject.is_holder(holder),
    }
}
