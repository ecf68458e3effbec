//! Model test: for each destination, the resolved CIDRs give the Egress that a comparison of all
//! Egresses gives.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_objects::steering::Steering;
use holdfast_statemachine::Name;
use ipnet::IpNet;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use crate::precedence::{Candidate, Precedence};

/// Only the first four bits count, so 32 addresses stand for all.
fn address(is_ipv4: bool, bits: u8) -> IpAddr {
    let first = bits << 4;
    if is_ipv4 {
        IpAddr::from([first, 0, 0, 0])
    } else {
        IpAddr::from([u16::from(first) << 8, 0, 0, 0, 0, 0, 0, 0])
    }
}

fn cidr() -> impl Strategy<Value = IpNet> {
    (prop::bool::weighted(0.7), 0..16_u8, 0..=4_u8).prop_map(|(is_ipv4, bits, length)| {
        IpNet::new(address(is_ipv4, bits), length)
            .expect("is short")
            .trunc()
    })
}

fn candidates() -> impl Strategy<Value = Vec<Candidate>> {
    vec(
        (
            prop::bool::weighted(0.8),
            btree_set(cidr(), 0..4),
            btree_set(cidr(), 0..3),
        ),
        0..6,
    )
    .prop_map(|mut all| {
        all.sort_by_key(|(is_accepted, ..)| !*is_accepted);
        let all =
            all.into_iter()
                .enumerate()
                .map(|(age, (is_accepted, destinations, excluded))| Candidate {
                    egress: format!("egress{age}").into(),
                    is_accepted,
                    steering: Steering {
                        destinations,
                        excluded,
                        ..Steering::default()
                    }
                    .into(),
                });
        all.collect()
    })
}

/// The length of the prefix by which an Egress matches a destination.
fn length(steering: &Steering, to: IpAddr) -> Option<u8> {
    if steering.excluded.iter().any(|it| it.contains(&to)) {
        return None;
    }
    if steering.destinations.is_empty() {
        return Some(0);
    }
    steering
        .destinations
        .iter()
        .filter(|it| it.contains(&to))
        .map(IpNet::prefix_len)
        .max()
}

proptest! {
    #[test]
    fn the_longest_prefix_wins_and_then_the_oldest_egress(all in candidates()) {
        let precedence = Precedence::from_candidates(all.clone().into());
        for to in [true, false].into_iter().flat_map(|is_ipv4| (0..16).map(move |bits| address(is_ipv4, bits))) {
            let matching = all.iter().filter_map(|it| Some(((it.is_accepted, length(&it.steering, to)?), &it.egress)));
            let mut matching: Vec<((bool, u8), &Name)> = matching.collect();
            matching.sort_by_key(|(rank, _)| Reverse(*rank));

            let winners = precedence.winners(to);
            let rows = winners.by_destination.iter().flat_map(|(egress, cidrs)| cidrs.iter().map(move |it| (it, egress)));
            let distinct: BTreeSet<&IpNet> = rows.clone().map(|(it, _)| it).collect();
            prop_assert_eq!(distinct.len(), rows.clone().count());
            prop_assert!(distinct.iter().all(|it| it.addr().is_ipv4() == to.is_ipv4() && it.prefix_len() > 0));
            let longest = rows.filter(|(it, _)| it.contains(&to)).max_by_key(|(it, _)| it.prefix_len());
            let found = longest.map_or(&winners.default, |(_, egress)| egress);
            prop_assert_eq!(found.as_ref(), matching.first().map(|(_, egress)| *egress), "to {}", to);

            let Some(((best, winner), others)) = matching.split_first() else { continue };
            prop_assert!(precedence.applied.contains(winner));
            for (_, loser) in others.iter().filter(|(rank, _)| rank == best && rank.0) {
                prop_assert!(precedence.overlaps.contains(&(Name::clone(loser), Name::clone(winner))));
            }
        }
        let prefixes = |name: &Name| -> BTreeSet<IpNet> {
            all.iter().filter(|it| it.egress == *name).flat_map(|it| it.steering.prefixes()).collect()
        };
        for (younger, older) in &precedence.overlaps {
            prop_assert!(older < younger && !prefixes(older).is_disjoint(&prefixes(younger)));
        }
    }
}
