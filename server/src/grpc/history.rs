//! Allocation history: who held what, and when.

use std::cmp::Reverse;

use holdfast_api::v1;
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::store::{self, Coverage, Edge, Search, SearchKey, owner_text};
use holdfast_statemachine::{Millis, Name, Revision, Source, Store, StoreError};
use jiff::Timestamp;

use super::page::PageRequest;
use super::views::pod_name;
use crate::wire::words::{interface_of, time};
use crate::wire::{Invalid, Subject, answer, change};

/// The maximum number of trimmed histories in a response.
const CUTS_MAX: usize = 10;
/// How far in the future a requested time may be, to allow for the caller's clock skew.
const CLOCK_SKEW_MAX: Millis = 60_000;

/// A subject's intervals, newest first, and the history's coverage.
pub fn find_intervals(
    store: &Store,
    of: &Subject,
    search: Search,
) -> Result<(Vec<store::Interval>, Coverage), StoreError> {
    let find = |whose: SearchKey<'_>| {
        Ok((
            store.intervals(whose, search)?,
            store.history_coverage(whose)?,
        ))
    };
    let no_uid = || Name::from("");
    let holder = match of.clone() {
        Subject::Address(address) => return find(SearchKey::Address(address)),
        Subject::Node(node) => return find(SearchKey::Owner(&format!("node/{node}"))),
        Subject::Owner(name) => Holder::Named {
            name,
            uid: no_uid(),
            source: Source::Api,
        },
        Subject::Egress(name) => Holder::Egress { name },
        Subject::Observed(owner) => Holder::Observed { owner },
        Subject::Pod(namespace, name) => {
            let pod = PodRef {
                namespace,
                name,
                uid: no_uid(),
                container_id: None,
                interface: None,
            };
            Holder::Pod {
                pod,
                source: Source::Api,
            }
        }
        Subject::Reservation(id, Some(ordinal)) => Holder::Ordinal {
            id,
            ordinal,
            former: false,
        },
        Subject::Reservation(_, None) | Subject::Pool(..) => return find(SearchKey::Owner("")),
    };
    find(SearchKey::Owner(&owner_text(&holder)))
}

/// Parses the requested time. `ledger` is the ledger's current time.
pub fn parse_query_time(text: &str, ledger: Millis) -> Result<Option<Millis>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let millis = |at: Timestamp| Millis::try_from(at.as_millisecond()).ok();
    let now = millis(Timestamp::now()).unwrap_or_default().max(ledger);
    let at = text
        .parse()
        .ok()
        .and_then(millis)
        .filter(|at| *at <= now + CLOCK_SKEW_MAX);
    at.map(Some).ok_or_else(|| {
        Invalid::new(
            "at",
            text,
            format!("an RFC 3339 time from 1970 until now, {}", time(now)),
        )
    })
}

/// Converts the history's gaps and cuts to a message. With `at`, only those that affect that time.
pub fn encode_coverage(it: Coverage, at: Option<Millis>) -> v1::HistoryCoverage {
    let gaps = it
        .gaps
        .iter()
        .rev()
        .filter(|gap| at.is_none_or(|at| (gap.from..=gap.to).contains(&at)));
    let gaps = gaps.map(|gap| v1::history_coverage::Gap {
        from: time(gap.from),
        to: time(gap.to),
        after_revision: gap.after,
        resumes_revision: gap.resumes,
    });
    let mut cuts: Vec<_> = it
        .cuts
        .into_iter()
        .filter(|(_, until)| at.is_none_or(|at| at <= *until))
        .collect();
    cuts.sort_by_key(|(_, until)| Reverse(*until));
    let cuts = cuts.iter().take(CUTS_MAX);
    let cuts = cuts
        .map(|(of, until)| v1::history_coverage::Cut {
            of: of.to_string(),
            until: time(*until),
        })
        .collect();
    v1::HistoryCoverage {
        since: time(it.since),
        trimmed: it.revision > 1,
        gaps: gaps.collect(),
        cuts,
        at: at.map(time),
    }
}

/// Parses the subject, and rejects kinds that have no history.
pub fn parse_subject(of: v1::Reference) -> Result<Subject, Invalid> {
    let allowed =
        "Address, StatefulSet with an ordinal, IPAMClaim, Pod, Egress, Node, Owner, Observed";
    let kind = of.kind.clone();
    match Subject::of(of)? {
        Subject::Reservation(_, None) | Subject::Pool(..) => {
            Err(Invalid::new("kind", kind, allowed))
        }
        subject => Ok(subject),
    }
}

/// The page's intervals began before this revision.
pub fn parse_page_token(part: &PageRequest) -> Result<Option<Revision>, Invalid> {
    match part.after.as_str() {
        "" => Ok(None),
        token => token
            .parse()
            .map(Some)
            .map_err(|_| part.invalid_token_error()),
    }
}

/// An interval with its page token, the revision at which it began. Intervals whose beginning is no
/// longer known come last, all on one page.
pub fn encode_page_item(it: &store::Interval) -> (String, v1::Interval) {
    let message = v1::Interval {
        from: it.from.as_ref().map(encode_interval_end),
        to: it.to.as_ref().map(encode_interval_end),
        ..encode_interval_subject(&it.subject)
    };
    (
        it.from.as_ref().map_or(0, |edge| edge.revision).to_string(),
        message,
    )
}

fn encode_interval_end(edge: &Edge) -> v1::interval::End {
    let cause = edge.cause.as_ref().map_or_default(change::cause);
    v1::interval::End {
        revision: edge.revision,
        index: edge.index,
        at: time(edge.at),
        cause,
    }
}

fn encode_interval_subject(subject: &store::Subject) -> v1::Interval {
    let of = |what: &str, text: String, holder: &Holder| v1::Interval {
        what: what.to_owned(),
        text,
        holder: Some(answer::holder(holder)),
        ..v1::Interval::default()
    };

    match subject {
        store::Subject::Held {
            address,
            pool,
            holder,
        } => v1::Interval {
            address: Some(address.to_string()),
            pool: Some(pool.to_string()),
            ..of("Held", holder.to_string(), holder)
        },
        store::Subject::Carried {
            address,
            egress,
            node,
        } => v1::Interval {
            address: Some(address.to_string()),
            node: Some(node.to_string()),
            ..of(
                "Placed",
                format!("Node {node} for Egress {egress}"),
                &Holder::Egress {
                    name: egress.clone(),
                },
            )
        },
        store::Subject::Attached { address, id, pod } => v1::Interval {
            what: "Attached".to_owned(),
            text: interface_of(pod, id),
            address: Some(address.to_string()),
            node: Some(id.node.to_string()),
            pod: Some(pod_name(pod)),
            pod_uid: Some(pod.uid.to_string()),
            container: Some(holdfast_api::sandbox::container_id(&id.container).to_owned()),
            interface: Some(id.interface.to_string()),
            ..v1::Interval::default()
        },
        store::Subject::Floating(it) => v1::Interval {
            what: "Floating".to_owned(),
            text: format!("Pod {} on Node {}", pod_name(&it.pod), it.node),
            address: Some(it.address.to_string()),
            node: Some(it.node.to_string()),
            pod: Some(pod_name(&it.pod)),
            pod_uid: Some(it.pod.uid.to_string()),
            ..v1::Interval::default()
        },
        store::Subject::Bound { id, ordinal, pod } => {
            let holder = Holder::Ordinal {
                id: id.clone(),
                ordinal: *ordinal,
                former: false,
            };
            let pod = pod_name(pod);
            v1::Interval {
                pod: Some(pod.clone()),
                ..of(
                    "Bound",
                    format!("Pod {pod} on {id} ordinal {ordinal}"),
                    &holder,
                )
            }
        }
    }
}
