//! The section on inheritance of `spec/29-floating-ips.md`.

use holdfast_statemachine::command::{Labels, Selector};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Event, Name, PoolId, PoolKind, Range};

use super::Model;
use super::pool::{contains, without};

impl Model {
    /// Whether a waiting pool has inherited anything: R29.16.
    pub(super) fn inherit(&mut self, heir: &PoolId) -> bool {
        let is_floating = heir.kind == PoolKind::ExternalIpPool
            && self.pool_options.get(heir).is_some_and(|it| it.is_floating);
        if self.clock.rules < 6 || self.adopting() || !is_floating {
            return false;
        }

        let wanted = self.wanted_ranges(heir);
        let selector = self.pools[heir].wanted.tenants.namespaces.clone();
        for (id, row) in self.retired.clone() {
            let part: Vec<Range> = row
                .ranges
                .iter()
                .flat_map(|range| wanted.iter().filter_map(|it| range.intersection(*it)))
                .collect();
            let mut held = self
                .grants
                .iter()
                .filter(|(address, _)| contains(&part, **address));
            let is_admitted = held.all(|(_, grant)| match &grant.holder {
                Holder::Egress { .. } => false,
                holder => holder
                    .namespace()
                    .is_none_or(|it| self.selects_namespace(&selector, it)),
            });

            if id.kind == heir.kind
                && !self.pools.contains_key(&id)
                && !part.is_empty()
                && is_admitted
            {
                self.move_part(&id, heir, &part);
                return true;
            }
        }
        false
    }

    /// Whether a selector matches a Namespace, by its name or by all labels recorded for it:
    /// R29.17.
    fn selects_namespace(&self, selector: &Selector, namespace: &Name) -> bool {
        let name = Labels::from([("kubernetes.io/metadata.name".into(), namespace.clone())]);
        let mut keys = selector
            .match_labels
            .keys()
            .chain(selector.match_expressions.iter().map(|it| &it.key));
        if keys.all(|key| name.contains_key(key)) {
            return selector.matches(&name);
        }

        let mut known = Vec::new();
        for (id, row) in &self.reservations {
            let spec = row
                .spec
                .as_ref()
                .filter(|_| id.is_floating() && id.namespace == *namespace);
            known.extend(spec.map(|spec| &spec.namespace_labels));
        }
        let pods = self
            .floating
            .values()
            .filter(|pod| pod.namespace == *namespace);
        known.extend(pods.map(|pod| &pod.namespace_labels));
        known.retain(|labels| !labels.is_empty());
        !known.is_empty() && known.iter().all(|labels| selector.matches(labels))
    }

    /// Moves retired ranges and their grants from a deleted pool to its heir: R29.18.
    fn move_part(&mut self, deleted: &PoolId, heir: &PoolId, part: &[Range]) {
        for range in part {
            for (address, mut grant) in self.grants.clone() {
                if range.contains(address) {
                    grant.pool = heir.clone();
                    self.emit(Event::Transferred {
                        address,
                        pool: heir.clone(),
                        from: grant.holder.clone(),
                        to: grant.holder.clone(),
                    });
                    self.grants.insert(address, grant);
                }
            }
        }

        let row = self.retired[deleted].clone();
        self.set_retired(deleted, &row.ranges, without(&row.ranges, part), None);
        let old = self.retired_ranges(heir);
        self.set_retired(heir, &old, [&old, part].concat(), Some(row.cool_down));
    }
}
