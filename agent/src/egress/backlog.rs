//! Rate-limits the nftables transactions caused by Pod churn.
//!
//! iptables-nft restarts a dump after any nftables transaction, and kube-proxy's dump takes a
//! second in a large cluster. Pod additions and removals are therefore batched, to leave it regular
//! gaps. So are the changes of other Nodes' floating IPs during a rollout, each of which also lists
//! all of conntrack. Other changes apply at once, and so do a few new selected Pods, whose first
//! packets would otherwise be lost to the churn of others.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;

use super::desired_state::{DesiredState, FloatingTarget, key_by_address};
use super::identity::{LocalPod, LocalPods, is_selected};

/// Transactions may follow each other closely for this long. Then comes a gap.
const BURST_MAX: Duration = Duration::from_secs(5);
/// While the churn lasts, every third gap is long enough for a very large dump or a very busy Node.
const GAPS: [Duration; 3] = [
    Duration::from_secs(3),
    Duration::from_secs(3),
    Duration::from_secs(9),
];
/// So many changes of other Nodes' floating IPs apply at once, unless a gap lies between them. A
/// Pod's move takes two or three.
const MAP_CHANGES_MAX: u32 = 8;
/// So many orders with new selected Pods apply at once, unless the longest gap lies between them.
const ARRIVALS_MAX: u32 = 8;

/// Counts the events that have followed each other without a gap.
#[derive(Default)]
struct Streak {
    last: Option<Instant>,
    length: u32,
}

impl Streak {
    /// Adds an event, and returns the new length.
    fn extend(&mut self, now: Instant, gap: Duration) -> u32 {
        if self.last.is_none_or(|last| now >= last + gap) {
            self.length = 0;
        }
        self.last = Some(now);
        self.length = self.length.saturating_add(1);
        self.length
    }
}

#[derive(Default)]
pub struct Backlog {
    orders: Vec<v1::NodeOrder>,
    pods: Option<LocalPods>,
    is_urgent: bool,
    /// Whether `orders` has more than changes of other Nodes' floating IPs.
    has_pod_changes: bool,
    /// When the first of `orders` came.
    queued_at: Option<Instant>,
    /// The orders with new selected Pods.
    arrivals: Streak,
    /// The changes of other Nodes' floating IPs.
    map_changes: Streak,
    /// Whether only such changes were applied last.
    has_applied_only_map: bool,
    /// Since the last gap: the first transaction for more than those, and the last of all.
    burst: Option<(Option<Instant>, Instant)>,
    /// The index of the next gap in [`GAPS`].
    gap: usize,
}

impl Backlog {
    pub fn push(&mut self, order: v1::NodeOrder, desired: &DesiredState, now: Instant) {
        // Port blocks and their certificates change with the churn.
        let path = |route: &v1::PodRoute| {
            let others: Vec<_> = route
                .by_destination
                .iter()
                .map(|destination| v1::DestinationRoute {
                    port_block: 0,
                    certificate: None,
                    ..destination.clone()
                })
                .collect();
            (
                // The leader holds a selected Pod back until its predecessor's route is replaced.
                is_selected(route).then(|| route.pod_uid.clone()),
                route.selected,
                route.source.clone(),
                route.egress_node.clone(),
                route.realised,
                route.shared_block,
                others,
            )
        };
        let has_changed = |(pod, route)| {
            desired
                .routes
                .get(&pod)
                .is_some_and(|previous| path(previous) != path(route))
        };
        self.is_urgent |= key_by_address(&order.routes, |route| &route.address).any(has_changed)
            || order.assignments.is_some()
            || order.topology.is_some()
            || desired.is_local_floating_change(&order)
            || order.all_routes
            || !order.hand_overs.is_empty();

        let has_arrival = key_by_address(&order.routes, |route| &route.address)
            .any(|(pod, route)| is_selected(route) && !desired.routes.contains_key(&pod));
        if has_arrival {
            self.is_urgent |= self.arrivals.extend(now, GAPS[2]) <= ARRIVALS_MAX;
        }
        if order.floating.is_some() {
            self.is_urgent |= self.map_changes.extend(now, GAPS[0]) <= MAP_CHANGES_MAX;
        }

        self.has_pod_changes |=
            order.floating.is_none() || !order.routes.is_empty() || !order.ended_routes.is_empty();
        self.queued_at.get_or_insert(now);
        self.orders.push(order);
    }

    /// Queues the Pods that the agent has found. One that nothing selects passes without them,
    /// unless its IP has a selected Pod's rules.
    pub fn push_pods(
        &mut self,
        pods: LocalPods,
        desired: &DesiredState,
        is_urgent: bool,
        now: Instant,
    ) {
        let before = &desired.pods;
        let identity = |pod: &LocalPod| (pod.uid.clone(), pod.interface);

        let has_wrong_rules = |(address, pod): (&IpAddr, &LocalPod)| {
            let has_rules =
                |route| is_selected(route) || (pod.interface.is_none() && !pod.is_open());
            before.by_ip.get(address).map(identity) != Some(identity(pod))
                && desired.find_route(*address).is_some_and(has_rules)
        };
        let has_lost_pod = |target: &FloatingTarget| {
            target
                .pod_ip
                .is_some_and(|ip| before.by_ip.contains_key(&ip) && !pods.by_ip.contains_key(&ip))
        };

        self.is_urgent |= is_urgent
            || pods.by_ip.iter().any(has_wrong_rules)
            || desired.floating.values().any(has_lost_pod)
            || !pods
                .closed_ranges
                .cidrs()
                .all(|range| before.closed_ranges.contains(range.addr()));
        self.has_pod_changes = true;
        self.queued_at.get_or_insert(now);
        self.pods = Some(pods);
    }

    /// The time of the next call to [`Backlog::apply`].
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let queued_at = self.queued_at?;
        let Some((first, last)) = self.burst else {
            return Some(now);
        };

        let gap_end = last + GAPS[self.gap];
        Some(if self.is_urgent {
            now
        } else if !self.has_pod_changes {
            // Other transactions must not prolong the time for which the map is stale.
            now.max(gap_end.min(queued_at + GAPS[self.gap]))
        } else if first.is_some_and(|first| now >= first + BURST_MAX) {
            now.max(gap_end)
        } else {
            now
        })
    }

    pub fn apply(&mut self, desired: &mut DesiredState) {
        self.has_applied_only_map = !self.has_pod_changes;
        self.orders
            .drain(..)
            .for_each(|order| desired.apply_order(order));
        if let Some(pods) = self.pods.take() {
            desired.pods = pods;
        }

        self.is_urgent = false;
        self.has_pod_changes = false;
        self.queued_at = None;
    }

    pub fn record_transaction(&mut self, now: Instant) {
        let is_for_map = std::mem::take(&mut self.has_applied_only_map);
        let quiet = self.burst.map_or(Duration::MAX, |(_, last)| now - last);
        let burst = self.burst.filter(|_| quiet < GAPS[self.gap]);
        if burst.is_none() {
            let has_waited = quiet < GAPS[self.gap] + Duration::from_secs(1);
            self.gap = match self.gap + 1 {
                _ if !has_waited => 0,
                // A long rollout elsewhere stays at the longest gap.
                next if is_for_map => next.min(GAPS.len() - 1),
                next => next % GAPS.len(),
            };
        }

        let first = burst.and_then(|(first, _)| first);
        self.burst = Some((first.or((!is_for_map).then_some(now)), now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes an order at every tenth of a second. Returns the tenths at which orders were applied.
    fn list_times(tenths: u32, order: impl Fn(u32) -> Option<v1::NodeOrder>) -> Vec<u32> {
        let start = Instant::now();
        let mut backlog = Backlog::default();
        let mut desired = DesiredState::default();
        let mut times = Vec::new();
        for tenth in 0..tenths {
            let now = start + Duration::from_millis(100) * tenth;
            if let Some(order) = order(tenth) {
                backlog.push(order, &desired, now);
            }
            if backlog.next_deadline(now).is_some_and(|due| due <= now) {
                backlog.apply(&mut desired);
                backlog.record_transaction(now);
                times.push(tenth);
            }
        }
        times
    }

    fn route(pod: u32, selected: bool) -> v1::NodeOrder {
        let route = v1::PodRoute {
            address: format!("10.0.0.{pod}"),
            selected,
            ..Default::default()
        };
        v1::NodeOrder {
            routes: vec![route],
            ..Default::default()
        }
    }

    #[test]
    fn churn_leaves_gaps_and_a_change_of_selection_waits_for_none() {
        let times =
            |order: &dyn Fn(u32) -> v1::NodeOrder| list_times(300, |tenth| Some(order(tenth)));
        assert_eq!(
            times(&|tenth| route(tenth, false)),
            (0..50)
                .chain(79..129)
                .chain(158..208)
                .chain(297..300)
                .collect::<Vec<_>>()
        );
        let with_change = times(&|tenth| {
            if tenth == 60 {
                route(0, true)
            } else {
                route(tenth, false)
            }
        });
        assert_eq!(
            with_change,
            (0..50)
                .chain([60])
                .chain(90..140)
                .chain(169..219)
                .collect::<Vec<_>>()
        );
    }

    #[test]
    fn a_new_selected_pod_waits_for_no_churn_of_others() {
        for start in 0..100 {
            let arrives = |tenth: u32| tenth % 100 == start;
            let times = list_times(1200, |tenth| {
                Some(if arrives(tenth) {
                    route(1 + tenth / 100, true)
                } else {
                    route(0, false)
                })
            });

            let mut arrivals = (0..1200).filter(|tenth| arrives(*tenth));
            assert!(
                arrivals.all(|tenth| times.contains(&tenth)),
                "{start}: {times:?}"
            );
        }
    }

    #[test]
    fn a_rollout_of_selected_pods_leaves_the_longest_gap() {
        for pace in [2, 7, 20, 35] {
            let times = list_times(pace * 250, |tenth| {
                (tenth % pace == 0).then(|| route(tenth / pace, true))
            });

            let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max();
            assert_eq!(longest, Some(90), "{pace}: {times:?}");
        }
    }

    #[test]
    fn a_change_of_destinations_is_urgent_and_one_of_ports_is_not() {
        let order = |cidr: &str, port_block| {
            let mut order = route(1, false);
            let destinations = vec![cidr.to_owned()];
            let egress = "e".to_owned();
            order.routes[0].by_destination.push(v1::DestinationRoute {
                destinations,
                egress,
                port_block,
                ..Default::default()
            });
            order
        };
        let mut desired = DesiredState::default();
        desired.apply_order(order("192.0.2.0/24", 8));
        for (order, is_urgent) in [
            (order("192.0.2.0/24", 16), false),
            (order("192.0.2.0/25", 8), true),
        ] {
            let mut backlog = Backlog::default();
            backlog.push(order, &desired, Instant::now());
            assert_eq!(backlog.is_urgent, is_urgent);
        }
    }

    /// Maps a floating IP to a Pod, which is on this Node if it has a UID.
    fn map(number: u8, uid: &str) -> v1::NodeOrder {
        let mut update = v1::FloatingUpdate::default();
        update.push_mapping([192, 0, 2, number].into(), Some([10, 0, 0, number].into()));
        if !uid.is_empty() {
            update.local.push(v1::FloatingIp {
                address: format!("192.0.2.{number}"),
                pod_uid: uid.to_owned(),
                ..Default::default()
            });
        }
        v1::NodeOrder {
            floating: Some(update),
            ..Default::default()
        }
    }

    #[test]
    fn a_rollout_of_other_nodes_floating_ips_gets_one_transaction_for_each_gap() {
        let rollout = list_times(300, |tenth| (tenth % 2 == 0).then(|| map(1, "")));
        assert_eq!(rollout, [0, 2, 4, 6, 8, 10, 12, 14, 44, 74, 164, 254]);
    }

    #[test]
    fn a_single_move_waits_neither_after_a_rollout_nor_for_the_churn_of_other_pods() {
        let after_rollout = list_times(140, |tenth| {
            (tenth < 100 || [130, 133].contains(&tenth)).then(|| map(1, ""))
        });
        assert!(after_rollout.ends_with(&[130, 133]), "{after_rollout:?}");

        let in_churn = list_times(70, |tenth| {
            Some(if tenth == 60 {
                map(1, "")
            } else {
                route(tenth, false)
            })
        });
        assert!(in_churn.ends_with(&[49, 60]), "{in_churn:?}");
    }

    #[test]
    fn a_single_pod_waits_for_no_rollout() {
        for start in 0..250 {
            let times = list_times(300, |tenth| {
                Some(if [start, start + 5].contains(&tenth) {
                    route(tenth % 200, true)
                } else {
                    map(1, "")
                })
            });
            assert!(
                times.contains(&start) && times.contains(&(start + 5)),
                "{start}: {times:?}"
            );
        }
    }

    #[test]
    fn no_change_of_a_local_floating_ip_waits_during_a_rollout() {
        let mut pod = route(2, true);
        pod.routes[0].pod_uid = "u".to_owned();
        let ended = v1::NodeOrder {
            ended_routes: vec!["10.0.0.2".to_owned()],
            ..Default::default()
        };

        let times = list_times(75, |tenth| match tenth {
            20 | 40 => Some(map(2, "u")),
            60 => Some(pod.clone()),
            65 => Some(ended.clone()),
            70 => Some(map(2, "")),
            _ => Some(map(1, "")),
        });
        assert_eq!(times[8..], [20, 40, 60, 65, 70]);
    }
}
