//! `holdfast reservation`.

use std::collections::BTreeSet;

use clap::Subcommand;
use holdfast_api::v1::command::Action;
use holdfast_api::{Client, v1};
use holdfast_server::wire::words::counted;
use holdfast_statemachine::owner_kind::ReservationOwner;

use super::arguments::{ClientArguments, ReadOptions};
use super::floating::{self, WithFloatingIps};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::names::{Namespaced, StatefulSetName};
use super::proposal;
use super::table::Table;
use crate::failure::Failure;

/// See `holdfast reservation --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum ReservationVerb {
    /// List reservations with their IP blocks and what they are waiting for
    #[command(after_long_help = "\
Phases:
  Pending        has no IPs yet, and is waiting
  Partial        has some IPs, and is waiting for the rest
  Granted        has all its IPs
  Releasing      the StatefulSet is deleted, but IPs are still allocated or Pods are still bound
  Progressing    a large change is being applied over several log entries

SET@NETWORK is the reservation of a StatefulSet on a Multus network, and ipamclaim:NAME that of an IPAMClaim.
SET@floating_ip has its floating IPs. Granted does not mean that they work: see `holdfast floating list`.

With -o wide:
  HEADROOM       the free IPs that a block can grow into
  RETAINED       the ordinals that keep IPs without using them, and until when
  MESSAGE        the REASON in full")]
    List {
        /// Only reservations in this namespace
        #[arg(short, long, conflicts_with = "all_namespaces")]
        namespace: Option<String>,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Show one reservation with the IPs and Pod of each ordinal
    ///
    /// An IP marked (former) has been replaced by one from another pool, and stays allocated while
    /// a Pod may still use it. Floating IPs are also shown as in `floating list`.
    Get {
        #[command(flatten)]
        name: StatefulSetName,
        #[command(flatten)]
        reading: ReadOptions,
    },
    /// Release the retained IPs of a StatefulSet
    ///
    /// This also works after the StatefulSet and its namespace are deleted. It is refused
    /// (`StillNeeded`) for an ordinal that a Pod uses or that is within the StatefulSet's replicas.
    Release {
        #[command(flatten)]
        name: StatefulSetName,
        /// Release only this ordinal [default: all that can be released]
        #[arg(long)]
        ordinal: Option<u32>,
    },
}

/// The maximum number of blocks in a row. `reservation get -o json` has all.
const LISTED_BLOCKS_MAX: usize = 6;

fn format_blocks(it: &v1::Reservation) -> String {
    let mut blocks: Vec<String> = it
        .blocks
        .iter()
        .take(LISTED_BLOCKS_MAX)
        .map(|block| block.text.clone())
        .collect();
    let more = (it.block_count as usize).saturating_sub(blocks.len());
    blocks.extend((more > 0).then(|| format!("and {more} more")));
    blocks.join(", ")
}

/// `2 until 2126-11-30T08:00:00.123Z`.
fn format_retained(it: &v1::Reservation) -> String {
    match (it.retained, &it.retained_until) {
        (0, _) => String::new(),
        (retained, None) => retained.to_string(),
        (retained, Some(until)) => format!("{retained} until {until}"),
    }
}

/// The codes of what it waits for, each once. Both address families may have the same.
fn format_reasons(reservation: &v1::Reservation) -> String {
    let reasons = reservation.waiting.iter().flat_map(|wait| &wait.reasons);
    let codes: BTreeSet<&str> = reasons.map(|reason| reason.code.as_str()).collect();
    Vec::from_iter(codes).join(",")
}

impl ListView for v1::Reservation {
    const HEADERS: &'static [&'static str] = &[
        "STATEFULSET",
        "PHASE",
        "REPLICAS",
        "ADDRESSES",
        "PODS",
        "BLOCKS",
        "HEADROOM",
        "RETAINED",
        "REASON",
        "MESSAGE",
    ];
    const DEFAULT_HEADERS: &'static [&'static str] = &[
        "STATEFULSET",
        "PHASE",
        "REPLICAS",
        "ADDRESSES",
        "PODS",
        "REASON",
        "BLOCKS",
    ];

    fn id(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let phase = match self.remaining {
            0 => self.phase.clone(),
            left => format!(
                "{}, {} left",
                self.phase,
                counted(left, "ordinal", "ordinals")
            ),
        };
        vec![vec![
            self.id(),
            phase,
            self.replicas
                .map_or_default(|replicas| replicas.to_string()),
            self.addresses.to_string(),
            self.pods.to_string(),
            format_blocks(self),
            self.headroom.join(", "),
            format_retained(self),
            format_reasons(self),
            self.waiting
                .as_ref()
                .map_or_default(|wait| wait.text.clone()),
        ]]
    }

    fn details(&self) -> Vec<Table> {
        let mut table = Table::new(&["ORDINAL", "ADDRESSES", "POD", "STATE"]);
        for it in &self.ordinals {
            let former =
                |held: &v1::HeldAddress| held.holder.as_ref().is_some_and(|holder| holder.former);
            let shown = |held: &v1::HeldAddress| {
                format!(
                    "{}{}",
                    held.address,
                    if former(held) { " (former)" } else { "" }
                )
            };
            let addresses = it
                .addresses
                .iter()
                .map(shown)
                .collect::<Vec<_>>()
                .join(", ");
            table.push(vec![
                it.ordinal.to_string(),
                addresses,
                it.pod.clone().unwrap_or_default(),
                it.state.clone(),
            ]);
        }

        let Some(wait) = &self.waiting else {
            return vec![table];
        };
        let mut waiting = Table::new(&["MESSAGE"]);
        waiting.push(vec![wait.text.clone()]);
        vec![waiting, table]
    }
}

/// All reservations, or those of one namespace, or one with its ordinals.
pub async fn fetch(
    client: &Client,
    namespace: &str,
    name: &str,
    reading: ReadOptions,
) -> Fetched<v1::Reservation> {
    let page = async |read| {
        let request = v1::ListReservationsRequest {
            read,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        let answer = client.list_reservations(request).await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };
    reading.fetch_all_pages(page).await
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, verb: ReservationVerb) -> Result<(), Failure> {
    match verb {
        ReservationVerb::List { namespace, options } => {
            let namespace = namespace.unwrap_or_default();
            let fetch =
                async |client: &Client| fetch(client, &namespace, "", options.reading).await;
            list_view::fetch_and_print(arguments, options, fetch).await
        }
        ReservationVerb::Get { name, reading } => {
            let name = name.resolve()?;
            let client = arguments.client().await?;
            let mut found = (v1::Header::default(), Vec::new());
            for one in find_network_reservations(&client, &name, reading).await? {
                let (header, parts) = fetch(&client, &one.namespace, &one.name, reading).await?;
                found.0 = header;

                // Later pages have more of its ordinals.
                let joined = parts.into_iter().reduce(|mut whole, part| {
                    whole.ordinals.extend(part.ordinals);
                    whole
                });
                let Some(item) = joined else { continue };

                let mut ips = Vec::new();
                if floating::is_floating_reservation(&one.name) {
                    let set = one.into_reference("StatefulSet");
                    ips = floating::fetch_for_object(arguments, &client, set, reading).await;
                }
                found.1.push(WithFloatingIps { item, ips });
            }
            list_view::print_item(
                arguments,
                reading,
                ("reservation", &name.to_string()),
                found,
            )
        }
        ReservationVerb::Release { name, ordinal } => {
            release_retained(arguments, name.resolve()?, ordinal).await
        }
    }
}

/// The reservations of a StatefulSet on all its networks. If there is none, the name itself.
async fn find_network_reservations(
    client: &Client,
    set: &Namespaced,
    reading: ReadOptions,
) -> Result<Vec<Namespaced>, Failure> {
    let (_, all) = fetch(client, &set.namespace, "", reading).await?;
    let is_own = |name: &str| ReservationOwner::parse(name).stateful_set() == Some(&set.name);
    let own: Vec<Namespaced> = all
        .into_iter()
        .filter(|reservation| reservation.name == set.name || is_own(&reservation.name))
        .map(|reservation| Namespaced {
            namespace: reservation.namespace,
            name: reservation.name,
        })
        .collect();
    Ok(if own.is_empty() {
        vec![set.clone()]
    } else {
        own
    })
}

/// Releases retained addresses. One command releases at most one log entry's worth, so it is
/// repeated until none is left.
async fn release_retained(
    arguments: &ClientArguments,
    name: Namespaced,
    ordinal: Option<u32>,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let command = |name: Namespaced| {
        let release = v1::ReleaseRetained {
            id: Some(name.into_reference("StatefulSet")),
            ordinal,
        };
        v1::Command {
            action: Some(Action::ReleaseRetained(release)),
        }
    };
    let mut results = Vec::new();
    for command in find_network_reservations(&client, &name, ReadOptions::default())
        .await?
        .into_iter()
        .map(command)
    {
        loop {
            let request = v1::ProposeRequest {
                source: String::new(),
                commands: vec![command.clone()],
            };
            let answered = client.propose(request).await?.results;
            if !answered
                .iter()
                .flat_map(|result| &result.waiting)
                .any(|reason| reason.code == "Queued")
            {
                results.extend(answered);
                break;
            }
        }
    }
    proposal::print_outcome(arguments.output, &results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_progressing_reservation_shows_its_remaining_ordinals() {
        let shown = |remaining| {
            let it = v1::Reservation {
                phase: "Progressing".into(),
                remaining,
                ..v1::Reservation::default()
            };
            it.rows()[0][1].clone()
        };
        let expected = [
            "Progressing",
            "Progressing, 1 ordinal left",
            "Progressing, 1200 ordinals left",
        ];
        assert_eq!([0, 1, 1_200].map(shown), expected);
    }
}
