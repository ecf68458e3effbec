//! Decides which of the Egresses that select a Pod gets each destination.
//!
//! An Egress matches a destination that is in one of its CIDRs, and in none that it excludes. Among
//! the matches, a version that the ledger has accepted wins, then the longest prefix, and then the
//! oldest Egress.
//!
//! The result is a longest prefix match table whose entries are CIDRs from these Egresses, so no
//! CIDR is ever split.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_k8s_objects::steering::{Steering, default_routes};
use holdfast_statemachine::Name;
use ipnet::IpNet;

/// A version of an Egress that selects a Pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Candidate {
    pub egress: Name,
    pub is_accepted: bool,
    pub steering: Arc<Steering>,
}

/// The destinations of one IP family that are exceptions from a Pod's default. The longest prefix
/// applies.
///
/// Each Egress occurs once, with its CIDRs in ascending order. `None` stands for no Egress.
pub type ByDestination = Arc<[(Option<Name>, Vec<IpNet>)]>;

/// The Egresses of one IP family of a Pod.
#[derive(Debug, PartialEq, Eq)]
pub struct Winners {
    /// The Egress for all destinations that `by_destination` does not list.
    pub default: Option<Name>,
    pub by_destination: ByDestination,
}

/// The result for one list of candidates.
#[derive(Debug, PartialEq, Eq)]
pub struct Precedence {
    /// Accepted versions first, then by age, oldest first.
    pub candidates: Arc<[Candidate]>,
    /// For IPv4 and IPv6.
    families: [Winners; 2],
    /// The Egresses that win any destination, in the order of the candidates.
    pub applied: Arc<[Name]>,
    /// Each Egress that loses one of its CIDRs to an older one with the same CIDR, and that older
    /// one.
    pub overlaps: BTreeSet<(Name, Name)>,
}

/// The ascending indexes of the candidates that include or exclude one CIDR.
#[derive(Default)]
struct Mentions {
    named_by: Vec<usize>,
    excluded_by: Vec<usize>,
}

impl Precedence {
    pub fn from_candidates(candidates: Arc<[Candidate]>) -> Precedence {
        let mut cidrs: BTreeMap<IpNet, Mentions> =
            default_routes().map(|it| (it, Mentions::default())).into();
        for (at, Candidate { steering, .. }) in candidates.iter().enumerate() {
            for cidr in steering.prefixes() {
                cidrs.entry(cidr).or_default().named_by.push(at);
            }
            for cidr in &steering.excluded {
                cidrs.entry(*cidr).or_default().excluded_by.push(at);
            }
        }

        let mut winning = BTreeSet::<&Name>::new();
        let mut overlaps = BTreeSet::new();
        let families = default_routes().map(|root| {
            let mut default = None;
            let mut by_destination = BTreeMap::<Option<Name>, Vec<IpNet>>::new();
            // A CIDR sorts right before those inside it, so this stack holds the CIDRs that enclose
            // the current one.
            let mut enclosing: Vec<(&IpNet, &Mentions, Option<&Name>)> = Vec::new();
            for (cidr, mentions) in cidrs.iter().filter(|(cidr, _)| root.contains(*cidr)) {
                enclosing.retain(|(outer, ..)| outer.contains(cidr));
                let path: Vec<&Mentions> =
                    enclosing.iter().map(|it| it.1).chain([mentions]).collect();
                let tied = best_candidates(&candidates, &path);
                let winner = tied.first().map(|at| &candidates[*at].egress);
                winning.extend(winner);
                for loser in tied
                    .iter()
                    .skip(1)
                    .map(|at| &candidates[*at])
                    .filter(|it| it.is_accepted)
                {
                    overlaps.extend(winner.map(|older| (loser.egress.clone(), older.clone())));
                }

                match enclosing.last() {
                    None => default = winner.cloned(),
                    Some((.., outer)) if *outer == winner => {}
                    Some(_) => by_destination
                        .entry(winner.cloned())
                        .or_default()
                        .push(*cidr),
                }
                enclosing.push((cidr, mentions, winner));
            }

            Winners {
                default,
                by_destination: by_destination.into_iter().collect(),
            }
        });

        let applied = candidates
            .iter()
            .map(|it| &it.egress)
            .filter(|egress| winning.remove(egress))
            .cloned()
            .collect();
        Precedence {
            candidates,
            families,
            applied,
            overlaps,
        }
    }

    pub fn winners(&self, pod: IpAddr) -> &Winners {
        &self.families[usize::from(pod.is_ipv6())]
    }
}

/// The best candidates for the last CIDR of a path, oldest first. Only age breaks the tie between
/// them.
fn best_candidates(candidates: &[Candidate], path: &[&Mentions]) -> Vec<usize> {
    let excluded: BTreeSet<usize> = path
        .iter()
        .flat_map(|it| &it.excluded_by)
        .copied()
        .collect();
    for is_accepted in [true, false] {
        for mentions in path.iter().rev() {
            let matches =
                |at: &usize| candidates[*at].is_accepted == is_accepted && !excluded.contains(at);
            let tied: Vec<usize> = mentions.named_by.iter().copied().filter(matches).collect();
            if !tied.is_empty() {
                return tied;
            }
        }
    }
    Vec::new()
}
