//! The BGP health check: a Node can serve a routed pool only with an established session for the
//! pool's IP family. No clock and no I/O.

use std::time::{Duration, Instant};

use holdfast_api::v1::BgpPeerStatus;

use crate::netlink::ip::Family;

/// How long a Node keeps its routed IPs without a session: after a start or a new configuration,
/// and after a loss.
const START_GRACE: Duration = Duration::from_secs(10);
const RECONNECT_GRACE: Duration = Duration::from_secs(2);

pub struct BgpHealth {
    started: Instant,
    /// The time since which each family has had no session.
    down_since: [Option<Instant>; 2],
}

impl BgpHealth {
    pub fn new(now: Instant) -> BgpHealth {
        BgpHealth {
            started: now,
            down_since: [None; 2],
        }
    }

    /// Returns the reason why no router learns a family's routes. Only a Node that already `hosts`
    /// such IPs gets a grace period. Any other has no IP to lose, and must not be assigned one.
    pub fn check_family(
        &mut self,
        family: Family,
        peers: &[BgpPeerStatus],
        hosts: bool,
        now: Instant,
    ) -> Option<String> {
        let is_up = peers
            .iter()
            .any(|peer| peer.state == "Established" && family.pick(peer.ipv4, peer.ipv6));
        let has_family = |peer: &&BgpPeerStatus| {
            peer.address
                .parse()
                .is_ok_and(|address| Family::from_address(address) == family)
        };
        // A router that restarts gracefully keeps the routes that it has.
        let is_up = is_up
            || (hosts
                && peers
                    .iter()
                    .filter(has_family)
                    .any(|peer| peer.is_router_restarting));
        let down_since = &mut self.down_since[family.pick(0, 1)];
        *down_since = (!is_up).then_some(down_since.unwrap_or(now));
        let since = (*down_since)?;
        let is_fault = !hosts || now >= self.deadline(since);
        is_fault.then(|| {
            format!(
                "no established BGP session carries {} routes",
                family.pick("IPv4", "IPv6")
            )
        })
    }

    /// The end of the next grace period.
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        self.down_since
            .iter()
            .flatten()
            .map(|since| self.deadline(*since))
            .filter(|deadline| *deadline > now)
            .min()
    }

    fn deadline(&self, down_since: Instant) -> Instant {
        (self.started + START_GRACE).max(down_since + RECONNECT_GRACE)
    }
}

#[test]
fn a_node_without_a_bgp_session_gets_no_ips_and_keeps_its_own_for_a_grace_period() {
    let start = Instant::now();
    let mut peering = BgpHealth::new(start);
    for (second, state, hosts, is_fault, due) in [
        (0, "Connect", false, true, Some(10)),
        (9, "Connect", true, false, Some(10)),
        (10, "Connect", true, true, None),
        (11, "Established", true, false, None),
        (20, "Idle", true, false, Some(22)),
        (21, "Established", true, false, None),
        (30, "Idle", true, false, Some(32)),
        (32, "Connect", true, true, None),
    ] {
        let at = |second| start + Duration::from_secs(second);
        let peers = [BgpPeerStatus {
            state: state.to_owned(),
            ipv4: true,
            ..BgpPeerStatus::default()
        }];
        let fault = peering.check_family(Family::V4, &peers, hosts, at(second));
        assert_eq!(
            (fault.is_some(), peering.next_deadline(at(second))),
            (is_fault, due.map(at)),
            "after {second} s"
        );
        assert!(
            BgpHealth::new(start)
                .check_family(Family::V6, &peers, false, start)
                .is_some(),
            "the session has no IPv6"
        );
    }
}
