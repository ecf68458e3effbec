//! Helpers that read Reservation objects.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use serde_json::Value;

use super::pool_view::run_of;
use super::{Harness, Kind, PATIENCE, PAUSE, name_of, namespace_of};

/// The addresses in the blocks of a Reservation, by ordinal, ascending.
fn by_ordinal(reservation: &Value) -> BTreeMap<u32, Vec<IpAddr>> {
    let mut shown = BTreeMap::<u32, Vec<IpAddr>>::new();
    for block in reservation["status"]["blocks"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let text = block["addresses"].as_str().expect("text");
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let first_ordinal =
            u32::try_from(block["firstOrdinal"].as_u64().expect("a number")).expect("fits");
        for count in 0.. {
            let address = run_of(first, count + 1).pop().expect("one at least");
            shown
                .entry(first_ordinal + count)
                .or_default()
                .push(address.parse().expect("an address"));
            if address == last {
                break;
            }
        }
    }
    for addresses in shown.values_mut() {
        addresses.sort();
    }
    shown
}

impl Harness {
    /// Waits until the Reservation of each StatefulSet shows what the ledger holds for it.
    /// Reservations are written a little after everything else.
    pub async fn reservations_are_shown(&self) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let sets = self.api.list(Kind::StatefulSet).await;
            let rows = self.rows().await;
            let shown = self.api.list(Kind::Reservation).await;
            let is_shown = |set: &&Value| {
                let namespace = namespace_of(set);
                let name = name_of(set);
                let Some(row) = rows
                    .reservations
                    .get(&(namespace.to_owned(), name.to_owned()))
                else {
                    return true;
                };
                let of_set = |it: &&Value| (namespace_of(it), name_of(it)) == (namespace, name);
                shown.iter().find(of_set).is_some_and(|there| {
                    let replicas = row.spec.as_ref().map(|spec| u64::from(spec.replicas));
                    by_ordinal(there) == rows.addresses(namespace, name)
                        && there["status"]["replicas"].as_u64() == replicas
                })
            };
            let Some(missing) = sets.iter().find(|set| !is_shown(set)) else {
                return;
            };
            assert!(
                Instant::now() < deadline,
                "not shown: {} {}: {shown:#?}",
                namespace_of(missing),
                name_of(missing)
            );
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until the Reservation of a StatefulSet meets a condition.
    pub async fn reservation(
        &self,
        (namespace, name): (&str, &str),
        what: &str,
        is: impl Fn(&Value) -> bool,
    ) -> Value {
        let there = |it: Option<&Value>| it.is_some_and(&is);
        self.api
            .until(Kind::Reservation, namespace, name, what, there)
            .await
            .expect("it is there")
    }
}
