//! The egress IPs that this Node is claiming or hosting, and their addresses on its interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_announce::Lan;
use holdfast_api::gateway::LONG_RESTART_LEASE;
use tracing::debug;

use super::advertiser::Advertiser;
use super::announce::{Claim, Outgoing, PROBE_TIMEOUT, Phase};
use super::desired_state::DesiredState;
use super::faults::Faults;
use super::fence::{Fence, Leased};
use super::lifetimes::LinkAddresses;
use super::options::GatewayOptions;
use super::routing::{Exit, ExitError, is_on_no_lan};
use crate::netlink::network::Network;
use crate::netlink::routing;
use crate::netlink::socket::Netlink;

/// An address stays on its interface for at least this long after the longest lease, and at most
/// twice as long.
const LINGER: u32 = 30;

pub struct Claims {
    pub all: BTreeMap<IpAddr, Claim>,
    pub advertiser: Advertiser,
    /// The lease as of the addresses on the interfaces. The IPs that it does not cover were removed,
    /// and are not back yet.
    pub leased: Leased,
    /// The floating IPs of this Node's Pods.
    pub floating: BTreeSet<IpAddr>,
    /// The previous agent's addresses, each with its link.
    inherited: BTreeSet<(IpAddr, u32)>,
    restart_lease: Duration,
    probe_timeout: Duration,
}

impl Claims {
    /// Adopts the previous agent's addresses, and keeps advertising the routed ones.
    pub fn inherit(
        fence: &Fence,
        network: &Network,
        options: &GatewayOptions,
        advertiser: Advertiser,
    ) -> Claims {
        let installed = fence.allowed_ips().iter().filter(|(address, _)| {
            network
                .addresses
                .iter()
                .any(|own| own.network.addr() == **address)
        });
        let mut claims = Claims {
            all: installed
                .map(|(address, epoch)| {
                    (*address, Claim::new(*epoch, Claim::HOSTED, Instant::now()))
                })
                .collect(),
            inherited: network
                .agent_addresses()
                .map(|own| (own.network.addr(), own.link))
                .collect(),
            restart_lease: options.restart_lease,
            probe_timeout: PROBE_TIMEOUT,
            leased: Leased::All,
            floating: fence.long_ips().clone(),
            advertiser,
        };
        let route_link = claims
            .advertiser
            .link_name()
            .and_then(|name| network.link_named(name));
        for (address, claim) in &mut claims.all {
            let is_there =
                route_link.is_some_and(|link| claims.inherited.contains(&(*address, link)));
            claim.continuity.record_rules();
            claim.is_routed = is_there && is_on_no_lan(network, *address, None);
        }
        claims.advertise_routed(network, &claims.inherited());
        claims
    }

    /// The probes are part of a failover, so all three take at most a twentieth of the lease.
    pub fn set_lease_duration(&mut self, lease: Duration) {
        self.probe_timeout = PROBE_TIMEOUT.min(lease / 60);
    }

    /// The previous agent's addresses that are still claimed, each with its link. One that needs a
    /// probe is left out.
    pub fn inherited(&self) -> BTreeSet<(IpAddr, u32)> {
        self.inherited
            .iter()
            .copied()
            .filter(|(address, _)| {
                self.all
                    .get(address)
                    .is_some_and(|claim| claim.is_routed || !claim.has_lapsed)
            })
            .collect()
    }

    pub fn set_floating(&mut self, floating: BTreeSet<IpAddr>) {
        for (address, claim) in &mut self.all {
            claim.is_floating |= floating.contains(address);
        }
        self.floating = floating;
    }

    /// Moves the claims that a new epoch continues into that epoch.
    pub fn follow_epochs(&mut self, orders: &DesiredState) {
        for (address, assignment) in orders
            .assignments
            .iter()
            .filter(|(_, assignment)| assignment.is_continued)
        {
            self.all
                .entry(*address)
                .and_modify(|claim| claim.epoch = assignment.epoch);
        }
    }

    /// Ends the claims that are no longer assigned, and returns them.
    pub fn remove_withdrawn(&mut self, orders: &DesiredState) -> BTreeMap<IpAddr, Claim> {
        self.all
            .extract_if(.., |address, claim| {
                orders.has_withdrawn(*address, claim.epoch)
            })
            .collect()
    }

    /// The IPs of pools that this Node hosts. A static IP never leaves its Node.
    pub fn list_leased(&self) -> impl Iterator<Item = (IpAddr, &Claim)> {
        self.all
            .iter()
            .filter(|(_, claim)| claim.is_hosted() && claim.epoch != 0)
            .map(|(address, claim)| (*address, claim))
    }

    /// The epochs of the IPs that this Node would probe for after a reboot.
    pub fn list_probed(&self) -> impl Iterator<Item = (IpAddr, u64)> {
        let probed = self
            .all
            .iter()
            .filter(|(_, claim)| claim.epoch != 0 && !claim.is_routed);
        probed.map(|(address, claim)| (*address, claim.epoch))
    }

    /// A warning for each hosted IP that another host has claimed lately.
    pub fn describe_duplicates(&self, now: Instant) -> impl Iterator<Item = String> {
        self.all.iter().filter_map(move |(address, claim)| {
            let mac = claim.find_duplicate(now)?;
            Some(format!(
                "the host with MAC address {mac} also claims {address}, and may get its replies"
            ))
        })
    }

    /// Begins a claim for each new address. Returns the exits of those that may be installed.
    ///
    /// Without a lease, no address of a pool is installed, probed for or announced.
    pub fn claim_assigned(
        &mut self,
        orders: &mut DesiredState,
        network: &Network,
        exits: BTreeMap<IpAddr, Result<Exit, ExitError>>,
        leased: &Leased,
    ) -> BTreeMap<IpAddr, Exit> {
        let now = Instant::now();
        let mut clear = BTreeMap::new();
        for (address, exit) in exits {
            let epoch = orders.assignments[&address].epoch;
            let is_leased = leased.covers(address);
            let claim = self.all.entry(address).or_insert_with(|| {
                let phase = if orders.is_handed_over(address) {
                    Phase::Clear
                } else {
                    Claim::PROBING
                };
                debug!(%address, epoch, ?phase, "claiming an IP");

                Claim::new(epoch, phase, now)
            });
            orders.pass_knowledge(address, &mut claim.continuity);

            let link = exit
                .as_ref()
                .ok()
                .and_then(|exit| network.links.get(&exit.link));
            let was_routed = std::mem::replace(
                &mut claim.is_routed,
                exit.as_ref().is_ok_and(|exit| exit.is_routed),
            );
            // A routed IP was never probed for, so another host on the LAN may have it.
            let is_on_lan = epoch != 0 && !claim.is_routed;
            let is_resumed = is_leased && std::mem::take(&mut claim.has_lapsed);
            if is_on_lan && (was_routed || is_resumed) {
                claim.start_probing(now);
            }
            claim.interface = link
                .filter(|_| is_on_lan && is_leased)
                .map(|link| link.name.clone());
            claim.probe_timeout = self.probe_timeout;
            let mac = link.and_then(|link| link.mac);
            // The neighbours would go on sending to the previous MAC address.
            if std::mem::replace(&mut claim.mac, mac) != mac && claim.is_hosted() {
                claim.start_announcing();
            }
            match exit {
                Err(error) => {
                    debug!(%address, %error, "cannot host an IP");
                    if error.is_of_node() {
                        claim.fail(error.to_string(), now);
                    } else {
                        claim.block(error.to_string(), now);
                    }
                }
                Ok(exit) => {
                    // A static or routed IP needs no probe.
                    if !is_on_lan && !claim.is_hosted() {
                        claim.phase = Phase::Clear;
                    }
                    let is_usable = claim.may_be_installed() && (epoch == 0 || is_leased);
                    clear.extend(is_usable.then_some((address, exit)));
                }
            }
        }
        clear
    }

    /// Reconciles the agent's addresses with `wanted`. Returns whether any was added or removed.
    ///
    /// On a LAN, the lifetimes only clean up after an agent that does not come back.
    pub fn reconcile_addresses(
        &mut self,
        netlink: &Netlink,
        network: &Network,
        wanted: &BTreeSet<(IpAddr, u32)>,
        faults: &mut Faults,
    ) -> bool {
        let routed = self.advertise_routed(network, wanted);
        let mut present: BTreeMap<_, _> = network
            .agent_addresses()
            .map(|own| ((own.network.addr(), own.link), own.seconds_left))
            .collect();

        for (address, link) in present.keys().filter(|key| !wanted.contains(key)) {
            let removed = routing::remove_address(netlink, *link, *address);
            faults.tolerate("a removed IP stays on its interface", removed);
        }
        let has_changed = !present.keys().eq(wanted);
        for key @ &(address, link) in
            routing::find_misplaced(network).intersection(&(wanted - &routed))
        {
            let removed = routing::remove_address(netlink, link, address);
            faults.tolerate("an IP stays ahead of the Node's own address", removed);
            present.remove(key);
        }

        for key @ &(address, link) in wanted.difference(&routed) {
            let lifetime = self.choose_lifetime(address);
            if present.get(key).is_some_and(|left| *left >= lifetime) {
                continue;
            }

            let result = routing::put_address(netlink, network, link, address, lifetime + LINGER);
            match (result, self.all.get_mut(&address)) {
                (Err(error), Some(claim)) => claim.fail(error.to_string(), Instant::now()),
                (Ok(()), Some(claim)) if claim.is_hosted() && !present.contains_key(key) => {
                    claim.start_announcing();
                }
                _ => {}
            }
        }
        has_changed
    }

    /// The minimum remaining lifetime of an address on its interface, in seconds.
    fn choose_lifetime(&self, address: IpAddr) -> u32 {
        let mut longest_lease = self.restart_lease;
        if self.floating.contains(&address) {
            longest_lease = longest_lease.max(LONG_RESTART_LEASE);
        }
        u32::try_from(longest_lease.as_secs()).unwrap_or(0) + LINGER
    }

    /// Passes the routed IPs in `wanted` to the advertiser, and returns them.
    fn advertise_routed(&mut self, network: &Network, wanted: &LinkAddresses) -> LinkAddresses {
        let is_routed =
            |address: &IpAddr| self.all.get(address).is_some_and(|claim| claim.is_routed);
        let routed: LinkAddresses = wanted
            .iter()
            .copied()
            .filter(|(address, _)| is_routed(address))
            .collect();
        let present: LinkAddresses = network
            .agent_addresses()
            .map(|own| (own.network.addr(), own.link))
            .collect();
        for (address, error) in self.advertiser.set_hosted_ips(
            routed.clone(),
            &self.floating,
            !routed.is_subset(&present),
        ) {
            self.all
                .entry(address)
                .and_modify(|claim| claim.fail(error.to_string(), Instant::now()));
        }
        routed
    }

    /// Sends the probes and announcements that are due. Returns whether a claim has become clear.
    pub fn send_frames(
        &mut self,
        lan: &Lan,
        now: Instant,
        which: impl Fn(IpAddr, &Claim) -> bool,
    ) -> bool {
        let mut frames = Vec::new();
        let mut requests = Vec::new();
        let mut has_cleared = false;
        for (address, claim) in self
            .all
            .iter_mut()
            .filter(|(address, claim)| claim.phase != Phase::Clear && which(**address, claim))
        {
            let frame = claim.next_frame(now);
            has_cleared |= claim.phase == Phase::Clear;
            match claim.interface.as_deref().zip(frame) {
                Some((interface, Outgoing::Broadcast(frame))) => {
                    frames.push((interface, frame, *address));
                }
                Some((interface, Outgoing::Unicast(host))) => {
                    requests.push((interface, host, *address));
                }
                None => {}
            }
        }

        if !(frames.is_empty() && requests.is_empty())
            && let Err(error) = lan.send(frames).and(lan.send_unicast_probes(&requests))
        {
            // A frame that the fence drops also fails like this.
            debug!(%error, "failed to send an ARP or NDP frame");
        }
        has_cleared
    }
}
