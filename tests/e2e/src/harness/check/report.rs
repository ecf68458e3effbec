//! Summarizes invariant violations.

use std::collections::BTreeSet;

use serde_json::json;

use super::World;
use crate::harness::ledger::Held;

/// The most findings in a report. Later ones mostly follow from the first.
const FINDINGS_MAX: usize = 3;

impl World {
    /// The first findings, and a line for each object and row that they name.
    pub fn report(&self, findings: &[String]) -> String {
        let first = &findings[..findings.len().min(FINDINGS_MAX)];
        let words = first
            .iter()
            .flat_map(|finding| finding.split([' ', ',', '"', '[', ']', '(', ')']));
        let words: BTreeSet<&str> = words.map(|word| word.trim_end_matches(':')).collect();
        let mut lines = vec![format!("{} of {} findings:", first.len(), findings.len())];
        lines.extend_from_slice(first);
        for word in words {
            match word.split_once('/') {
                Some((namespace, name)) => lines.extend(self.about_workload(namespace, name)),
                None => lines.extend(self.about(word)),
            }
        }
        lines.join("\n")
    }

    /// The lines about a StatefulSet, or about a Pod and its StatefulSet.
    fn about_workload(&self, namespace: &str, name: &str) -> Vec<String> {
        let key = |name: &str| (namespace.to_owned(), name.to_owned());
        let of_pod = name
            .rsplit_once('-')
            .and_then(|(set, number)| Some((set, Some(number.parse::<u32>().ok()?))));
        let (set, number) = of_pod.unwrap_or((name, None));
        let mut lines = Vec::new();
        for object in self
            .sets
            .get(&key(set))
            .into_iter()
            .chain(self.pods.get(&key(name)))
        {
            let metadata = &object["metadata"];
            let spec = &object["spec"];
            let brief = json!({
                "uid": metadata["uid"],
                "deleted": metadata["deletionTimestamp"],
                "owner": metadata["ownerReferences"][0]["uid"],
                "annotations": metadata["annotations"],
                "template": spec["template"]["metadata"]["annotations"],
                "replicas": spec["replicas"],
                "podIPs": object["status"]["podIPs"],
            });
            lines.push(format!("{}: {brief}", metadata["name"]));
        }
        lines.extend(
            self.rows
                .reservations
                .get(&key(set))
                .map(|row| format!("{row:?}")),
        );
        let is_meant = |of: &str, name: &str, ordinal: u32| {
            (of, name) == (namespace, set) && number.is_none_or(|number| number == ordinal)
        };
        let ordinals = self
            .rows
            .ordinals
            .iter()
            .filter(|((of, name, ordinal), _)| is_meant(of, name, *ordinal));
        lines.extend(ordinals.map(|row| format!("{row:?}")));
        let grants = self.rows.grants.iter().filter(|(_, grant)| {
            matches!(&grant.held, Held::Ordinal { namespace, name, ordinal, .. } if is_meant(namespace, name, *ordinal))
        });
        lines.extend(grants.map(|row| format!("{row:?}")));
        lines
    }

    /// The lines about a pool, an Egress, a Node or an address.
    fn about(&self, name: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for objects in [&self.pools, &self.externals, &self.egresses, &self.nodes] {
            let Some(object) = objects.get(name) else {
                continue;
            };
            let mut status = object["status"].as_object().cloned().unwrap_or_default();
            status.remove("ipAddresses");
            lines.push(format!(
                "{name}: spec {} status {}",
                object["spec"],
                json!(status)
            ));
        }
        lines.extend(self.rows.egresses.get(name).map(|row| format!("{row:?}")));
        lines.extend(self.rows.nodes.get(name).map(|row| format!("{row:?}")));
        if let Ok(address) = name.parse::<std::net::IpAddr>() {
            lines.extend(
                self.rows
                    .grants
                    .get(&address)
                    .map(|row| format!("{name}: {row:?}")),
            );
            lines.extend(
                self.rows
                    .placements
                    .get(&address)
                    .map(|row| format!("{name}: {row:?}")),
            );
        }
        lines
    }
}
