//! Whether a Raft cluster has a leader, and if not, how many of its voters are left.

use std::fmt;

use crate::v1::Member;

/// The state of a Raft cluster, as a client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// A majority of the voters follows a leader.
    Led {
        /// The leader's name.
        leader: String,
    },
    /// There is no leader, but enough voters may be left to elect one.
    Electing {
        /// The voters that are not known to be unreachable.
        reachable: usize,
        /// All voters.
        voters: usize,
    },
    /// Too few voters are left to elect a leader.
    Lost {
        /// The voters that are not known to be unreachable.
        reachable: usize,
        /// All voters.
        voters: usize,
    },
    /// No replica that responds is a member of a cluster.
    Unformed {
        /// The endpoints that respond.
        responding: usize,
        /// All endpoints.
        endpoints: usize,
    },
}

impl Quorum {
    /// Judges by the member lists of the replicas that have responded, out of `endpoints` that were
    /// asked. Only the leader's own list shows that it leads, because a follower may remember a dead
    /// one.
    pub fn from_member_lists(lists: &[&[Member]], endpoints: usize) -> Quorum {
        if let Some(leader) = lists.iter().find_map(|list| find_own_leadership(list)) {
            return Quorum::Led {
                leader: leader.name.clone(),
            };
        }

        // A replica that has lost its data has no members, and no vote.
        let formed: Vec<_> = lists.iter().filter(|list| !list.is_empty()).collect();
        let count_voters = |list: &&&[Member]| {
            let voters = list.iter().filter(|member| member.voter);
            let reached = voters.clone().filter(|voter| !voter.unreachable);
            (reached.count(), voters.count())
        };
        let Some((reached, voters)) = formed.iter().map(count_voters).max() else {
            return Quorum::Unformed {
                responding: lists.len(),
                endpoints,
            };
        };

        // A replica needs seconds to miss a peer, and an older one never reports that it does.
        let not_asked = voters.saturating_sub(endpoints);
        let reachable = reached.min(formed.len() + not_asked);
        if reachable > voters / 2 {
            Quorum::Electing { reachable, voters }
        } else {
            Quorum::Lost { reachable, voters }
        }
    }

    /// The leader's name, if there is a leader.
    pub fn leader(&self) -> Option<&str> {
        match self {
            Quorum::Led { leader } => Some(leader),
            Quorum::Electing { .. } | Quorum::Lost { .. } | Quorum::Unformed { .. } => None,
        }
    }
}

/// The leader, if this list is its own. Only a leader reports how far logs match, and it names
/// itself only while its lease lasts.
pub(super) fn find_own_leadership(list: &[Member]) -> Option<&Member> {
    list.iter()
        .find(|member| member.leader && member.matched_index.is_some())
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quorum::Led { leader } => write!(f, "{leader} leads"),
            Quorum::Electing { reachable, voters } => write!(
                f,
                "no quorum yet: up to {reachable} of {voters} voters reachable, but no leader elected"
            ),
            Quorum::Lost { reachable, voters } => write!(
                f,
                "no quorum: {reachable} of {voters} voters reachable, {} needed",
                voters / 2 + 1
            ),
            Quorum::Unformed {
                responding,
                endpoints,
            } => write!(
                f,
                "no quorum: {responding} of {endpoints} endpoints reachable, none in a cluster yet"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three voters, of which a replica cannot reach the last `unreachable`.
    fn build_list(unreachable: usize) -> Vec<Member> {
        let member = |(at, name): (usize, &str)| Member {
            name: name.to_owned(),
            voter: true,
            unreachable: at + unreachable >= 3,
            ..Member::default()
        };
        ["a", "b", "c"]
            .into_iter()
            .enumerate()
            .map(member)
            .collect()
    }

    const ONE_LEFT: Quorum = Quorum::Lost {
        reachable: 1,
        voters: 3,
    };

    #[test]
    fn a_leader_counts_only_if_it_names_itself() {
        let mut list = build_list(0);
        list[1].leader = true;
        assert_eq!(Quorum::from_member_lists(&[&list], 3), ONE_LEFT);

        list[1].matched_index = Some(7);
        assert_eq!(Quorum::from_member_lists(&[&list], 3).leader(), Some("b"));
    }

    #[test]
    fn a_sole_endpoint_says_how_many_voters_it_reaches() {
        assert_eq!(Quorum::from_member_lists(&[&build_list(2)], 1), ONE_LEFT);
        assert_eq!(
            Quorum::from_member_lists(&[&build_list(1)], 1),
            Quorum::Electing {
                reachable: 2,
                voters: 3
            }
        );
    }

    #[test]
    fn replicas_that_respond_but_cannot_reach_each_other_have_no_quorum() {
        let alone = build_list(2);
        assert_eq!(
            Quorum::from_member_lists(&[&alone, &alone, &alone], 3),
            ONE_LEFT
        );
    }

    #[test]
    fn replicas_without_data_are_no_voters() {
        assert_eq!(
            Quorum::from_member_lists(&[&build_list(0), &[], &[]], 3),
            ONE_LEFT
        );
        assert_eq!(
            Quorum::from_member_lists(&[&[], &[]], 3),
            Quorum::Unformed {
                responding: 2,
                endpoints: 3
            }
        );
    }
}
