//! Compares existing allocations with a restored ledger, which may be older than the Kubernetes
//! objects.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy};
use holdfast_statemachine::command::Owner;
use holdfast_statemachine::row::{GrantRow, Holder};
use holdfast_statemachine::{Family, Source};

use super::claims::{Claims, claimed_addresses, claimed_pod, is_pod_claim, ranges_contain};

/// A restored ledger, and the objects that were listed.
pub struct Restored<'a> {
    pub claims: Claims<'a>,
}

impl Restored<'_> {
    /// The grants that the ledger must revoke for the claims: R16.38. `certain` are claims of
    /// addresses that are seen in use, and `others` the other entries of pools. Between two equally
    /// certain claims, the recorded holder wins.
    pub fn find_grants_to_revoke<'b>(
        &self,
        certain: Vec<&'b AdoptItem>,
        others: &'b [AdoptItem],
    ) -> Vec<(IpAddr, Holder)> {
        // The status of a Pod shows neither its further interfaces nor an address that it has just
        // got.
        let likely = others.iter().filter(|item| is_pod_claim(item)).collect();
        let heirs = others
            .iter()
            .filter(|item| self.claims_abandoned_grant(item))
            .collect();

        // The more certain claims go first, and the first claim of an address decides it.
        let mut decided = BTreeSet::new();
        let mut revoked = Vec::new();
        for rank in [certain, likely, heirs] {
            for (address, item) in self.decide_claims(rank, &mut decided) {
                revoked.push((address, claimed_holder(item)));

                let replaced = self.find_replaced_grants(item);
                revoked.extend(
                    replaced
                        .into_iter()
                        .filter(|(address, _)| decided.insert(*address)),
                );
            }
        }
        revoked
    }

    /// Adds the addresses of equally certain claims to `decided`. Returns those that go to a claim
    /// which the ledger has not recorded.
    fn decide_claims<'b>(
        &self,
        claims: Vec<&'b AdoptItem>,
        decided: &mut BTreeSet<IpAddr>,
    ) -> Vec<(IpAddr, &'b AdoptItem)> {
        let mut contested = Vec::new();
        for item in claims {
            for (_, address) in claimed_addresses(item) {
                if self.is_recorded(item, address) {
                    decided.insert(address);
                } else {
                    contested.push((address, item));
                }
            }
        }

        // These are decided last, so that a recorded holder wins wherever it is among the claims.
        contested.retain(|(address, _)| decided.insert(*address));
        contested
    }

    /// Whether the claimed address is recorded for a holder that is gone, and so would soon be
    /// freed.
    fn claims_abandoned_grant(&self, item: &AdoptItem) -> bool {
        let AdoptItem::Address { pool, address, .. } = item else {
            return false;
        };
        self.grant(*address)
            .is_some_and(|grant| grant.pool == *pool && self.claims.is_abandoned(&grant))
    }

    /// The addresses that would keep an ordinal from getting the one that its Pod has: R16.24.
    fn find_replaced_grants(&self, item: &AdoptItem) -> Vec<(IpAddr, Holder)> {
        let AdoptItem::Address {
            pool,
            address,
            by:
                AdoptedBy::Ordinal {
                    id,
                    ordinal,
                    pod: Some(_),
                    ..
                },
        } = item
        else {
            return Vec::new();
        };
        let held = self.claims.ledger.read(|ledger| {
            let is_given = ledger
                .tables()
                .pools()
                .get(pool)
                .is_some_and(|row| ranges_contain(&row.ranges, *address));
            if is_given {
                ledger.addresses_of_ordinal(id, *ordinal)
            } else {
                Vec::new()
            }
        });
        let of_family = held
            .into_iter()
            .filter(|held| Family::of(*held) == Family::of(*address));
        of_family
            .filter_map(|held| Some((held, self.grant(held)?.holder)))
            .collect()
    }

    fn grant(&self, address: IpAddr) -> Option<GrantRow> {
        self.claims
            .ledger
            .read(|ledger| ledger.tables().grants().get(&address))
    }

    /// The claims that the ledger may not have recorded.
    pub fn filter_unrecorded(&self, mut items: Vec<AdoptItem>) -> Vec<AdoptItem> {
        items.retain_mut(|item| {
            let agrees = claimed_addresses(item)
                .into_iter()
                .all(|(_, address)| self.is_recorded(item, address));
            let AdoptItem::Egress { put, chosen, .. } = item else {
                return !agrees;
            };
            let recorded = self
                .claims
                .ledger
                .read(|it| Some(it.tables().egresses().get(&put.name)?.uid.clone()));
            // An Egress that is recorded would keep the older choice, unless it asks for its
            // address: R16.27.
            if !agrees && recorded.as_ref() == Some(&put.uid) {
                chosen.clear();
            }
            true
        });
        items
    }

    /// Whether the ledger records the address for the claim's owner.
    fn is_recorded(&self, item: &AdoptItem, address: IpAddr) -> bool {
        let held = self.grant(address).map(|row| row.holder);
        let is_for = |pod: &Key| claimed_pod(item).is_some_and(|(.., claimed)| claimed == *pod);
        match (held, item) {
            // Every Pod of the ordinal's name uses its address, and the reconciler binds the
            // present one.
            (Some(Holder::Ordinal { id, ordinal, .. }), _) => {
                is_for(&Key::pod(&id.namespace, &id.pod_name(ordinal)))
            }
            (Some(Holder::Pod { pod, .. }), _) => {
                let key = Key::pod(&pod.namespace, &pod.name);
                is_for(&key) && self.claims.cache.uid(&key) == Some(pod.uid)
            }
            // The status of a pool does not show the UID of a named owner.
            (
                Some(Holder::Named { name, uid, .. }),
                AdoptItem::Address {
                    by: AdoptedBy::Owner(owner),
                    ..
                },
            ) => {
                matches!(owner, Owner::Named { name: of, uid: its } if *of == name && (its.is_empty() || *its == uid))
            }
            (Some(Holder::Egress { name }), AdoptItem::Egress { put, .. }) => name == put.name,
            _ => false,
        }
    }
}

fn claimed_holder(item: &AdoptItem) -> Holder {
    match item {
        AdoptItem::Address {
            by: AdoptedBy::Owner(owner),
            ..
        } => owner.holder(&Source::Kubernetes),
        AdoptItem::Address {
            by: AdoptedBy::Ordinal { id, ordinal, .. },
            ..
        } => Holder::Ordinal {
            id: id.clone(),
            ordinal: *ordinal,
            former: false,
        },
        AdoptItem::Egress { put, .. } => Holder::Egress {
            name: put.name.clone(),
        },
    }
}
