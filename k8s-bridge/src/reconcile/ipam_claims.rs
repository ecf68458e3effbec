//! Decides which IPs an IPAMClaim requests. In each family, the first of these applies:
//!
//! 1. The IP that a Pod of the claim runs with, even if another IPAM allocated it.
//! 2. The IP in `ipam.antrea.io/pod-ips` of such a Pod.
//! 3. The IP that a user wrote into `status.ips`. An empty list asks for any other IP.
//! 4. The IP that the claim holds.
//! 5. The IP that its VM runs with in a Pod that is older than the claim, and so does not name it.

use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::launcher::Launcher;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{IpamClaim, Kind, Object, ObjectMeta};
use holdfast_k8s_translate::{self as translate, annotations};
use holdfast_statemachine::address_user::{AddressUser, UserKind};
use holdfast_statemachine::command::{Reserve, ReserveSpec};
use holdfast_statemachine::row::{GrantRow, Holder};
use holdfast_statemachine::set_aside::{RETURN_PERIOD, SetAside, SetAsideReason};
use holdfast_statemachine::{Action, Family, Ledger, Name, Withheld};

use super::reconciler::Reconciler;

/// The IPs that the Pods of a claim use or request, oldest Pod first.
#[derive(Default)]
struct ClaimUsers {
    /// The IPs that they run with, each with its Pod's UID.
    running: Vec<(IpAddr, Name)>,
    /// The same for the Pods of its VM that do not name it.
    inherited: Vec<(IpAddr, Name)>,
    requested: Vec<IpAddr>,
}

/// What a claim requests in one family.
#[derive(Clone, Copy)]
enum Request {
    Fixed(IpAddr),
    /// Any IP will do, including one that the claim holds.
    Any,
}

/// The state of one claim, while it is planned.
struct ClaimPlan<'a> {
    ledger: &'a Ledger,
    reserve: &'a Reserve,
    users: &'a ClaimUsers,
    is_user_written: bool,
    is_cleared: bool,
    is_deleting: bool,
    /// The IPs that Pods hand over to the claim.
    taken: Vec<SetAside>,
    /// The IPs that the claim gives up.
    given_up: Vec<SetAside>,
    /// An IP that stays although a user asked for another, because it is in use.
    kept: Option<IpAddr>,
}

impl ClaimPlan<'_> {
    fn choose_address(&mut self, family: Family) -> Request {
        let of_family = |address: &IpAddr| Family::of(*address) == family;
        let held = self
            .ledger
            .claim_addresses(&self.reserve.id)
            .into_iter()
            .find(of_family);
        let listed = self.reserve.spec.fixed.iter().copied().find(of_family);
        let written = listed.filter(|_| self.is_user_written);

        // No request may take an IP from a VM that runs with it.
        let attached = held.filter(|address| self.ledger.attachments_of(*address).next().is_some());
        let running = self
            .users
            .running
            .iter()
            .find(|(address, _)| of_family(address) && self.may_be_in_pools(*address));
        if let Some(address) = attached.or(running.map(|(address, _)| *address)) {
            if self.is_cleared || written.is_some_and(|written| written != address) {
                self.kept = Some(address);
            }
            self.take_from_pod(address);
            return if listed.is_some() || held != Some(address) {
                Request::Fixed(address)
            } else {
                Request::Any
            };
        }

        let requested = self
            .users
            .requested
            .iter()
            .copied()
            .find(|address| of_family(address) && self.is_in_pools(*address));
        let Some(held) = held else {
            let address = requested
                .or(listed)
                .or_else(|| self.find_inherited_address(family));
            let Some(address) = address else {
                return Request::Any;
            };
            self.take_from_pod(address);
            return Request::Fixed(address);
        };
        let is_stuck = self.is_deleting && self.ledger.withheld(held) == Some(Withheld::Excluded);

        match requested.or(written) {
            Some(wanted) if !(is_stuck && wanted == held) => {
                // Claims that swap their IPs would otherwise wait for each other.
                if wanted != held
                    && self.is_held_by_claim(wanted)
                    && self.is_wanted_by_other_claim(held)
                {
                    self.give_up(held, None);
                }
                Request::Fixed(wanted)
            }
            _ if self.is_cleared || is_stuck => {
                self.give_up(
                    held,
                    Some(Holder::Observed {
                        owner: self.reserve.id.describe_owner().into(),
                    }),
                );
                Request::Any
            }
            _ if listed.is_some() => Request::Fixed(held),
            _ => Request::Any,
        }
    }

    fn find_inherited_address(&self, family: Family) -> Option<IpAddr> {
        let mut addresses = self.users.inherited.iter().map(|(address, _)| *address);
        addresses.find(|address| Family::of(*address) == family && self.may_be_in_pools(*address))
    }

    fn grant(&self, address: IpAddr) -> Option<GrantRow> {
        self.ledger.tables().grants().get(&address)
    }

    fn is_in_pools(&self, address: IpAddr) -> bool {
        self.ledger
            .pool_with(address)
            .is_some_and(|pool| self.reserve.spec.named_pools().contains(pool))
    }

    fn may_be_in_pools(&self, address: IpAddr) -> bool {
        self.is_in_pools(address)
            || self
                .reserve
                .spec
                .named_pools()
                .iter()
                .any(|pool| !self.ledger.tables().pools().contains_key(pool))
    }

    fn is_held_by_claim(&self, address: IpAddr) -> bool {
        matches!(self.grant(address), Some(GrantRow { holder: Holder::Ordinal { id, .. }, .. }) if id.claim_name().is_some())
    }

    fn is_wanted_by_other_claim(&self, address: IpAddr) -> bool {
        let is_own = |user: &AddressUser| {
            user.namespace == self.reserve.id.namespace
                && Some(&*user.name) == self.reserve.id.claim_name()
        };
        self.ledger
            .users_naming(address)
            .any(|user| user.kind == UserKind::IpamClaim && !is_own(user))
    }

    /// Hands an address over from a Pod of the claim, if one holds it.
    fn take_from_pod(&mut self, address: IpAddr) {
        let Some(GrantRow { pool, holder, .. }) = self.grant(address) else {
            return;
        };
        let mut users = self.users.running.iter().chain(&self.users.inherited);
        if matches!(&holder, Holder::Pod { pod, .. } if users.any(|(_, uid)| *uid == pod.uid)) {
            let claim = Holder::Ordinal {
                id: self.reserve.id.clone(),
                ordinal: 0,
                former: false,
            };
            self.taken.push(
                SetAside::new(address, pool, claim)
                    .strictly_for(RETURN_PERIOD)
                    .taken_from(holder),
            );
        }
    }

    /// Sets a held address aside for `heir`, or else for the claim itself.
    fn give_up(&mut self, address: IpAddr, heir: Option<Holder>) {
        let Some(GrantRow { pool, holder, .. }) = self.grant(address) else {
            return;
        };
        self.given_up.push(
            SetAside::new(address, pool, heir.unwrap_or_else(|| holder.clone())).taken_from(holder),
        );
    }
}

impl Reconciler {
    /// The actions of a claim. The fixed addresses of `reserve` are those of its `status.ips`.
    pub(super) fn plan_claim(&self, key: &Key, live: &Live, reserve: Reserve) -> Vec<Action> {
        let Ok(Object::IpamClaim(claim)) = &live.object else {
            return vec![Action::Reserve(reserve)];
        };
        let users = self.find_claim_users(claim);
        let is_user_written = live.has_user_written_ips();
        let is_cleared = is_user_written
            && reserve.spec.fixed.is_empty()
            && !self.cleared_claims.contains(key, &live.uid);
        let is_deleting = claim.metadata.deletion_timestamp.is_some();

        let (fixed, taken, given_up, kept) = self.ledger.read(|ledger| {
            let mut plan = ClaimPlan {
                ledger,
                reserve: &reserve,
                users: &users,
                is_user_written,
                is_cleared,
                is_deleting,
                taken: Vec::new(),
                given_up: Vec::new(),
                kept: None,
            };
            let fixed: Vec<IpAddr> = Family::ALL
                .into_iter()
                .filter_map(|family| match plan.choose_address(family) {
                    Request::Fixed(address) => Some(address),
                    Request::Any => None,
                })
                .collect();
            (fixed, plan.taken, plan.given_up, plan.kept)
        });
        if let Some(address) = kept {
            let note = format!(
                "status.ips cannot change while a Pod uses {address}: stop the VM, and change it again"
            );
            self.emit_warning(key, live, EventReason::Refused, note);
        }

        let set_aside = |reason, items: Vec<SetAside>| {
            (!items.is_empty()).then(|| Action::SetAside(reason, items))
        };
        let reserve = Action::Reserve(Reserve {
            spec: ReserveSpec {
                fixed,
                ..reserve.spec
            },
            ..reserve
        });
        [
            set_aside(SetAsideReason::Import, taken),
            Some(reserve),
            set_aside(SetAsideReason::CoolDown, given_up),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    fn find_claim_users(&self, claim: &IpamClaim) -> ClaimUsers {
        let name = &claim.metadata.name;
        let pods = self
            .objects
            .cache
            .find_pods(&claim.metadata.namespace(), |pod| {
                let interface = translate::find_claimed_interface(&pod.metadata, name);
                let is_user =
                    interface.is_some() || translate::is_launcher_of_claim(&pod.metadata, name);
                (is_user && !translate::pod_is_gone(pod)).then_some(interface)
            });

        let mut users = ClaimUsers::default();
        for (live, interface) in pods {
            let Ok(Object::Pod(pod)) = &live.object else {
                continue;
            };
            let Some(interface) = interface else {
                let unclaimed =
                    translate::find_unclaimed_interface(&pod.metadata, claim, &*self.objects);
                users.inherited.extend(
                    unclaimed
                        .into_iter()
                        .flat_map(|interface| self.list_running_addresses(&live, &interface)),
                );
                continue;
            };
            users
                .running
                .extend(self.list_running_addresses(&live, &interface));

            let requested = pod
                .metadata
                .annotations
                .get(annotations::FIXED)
                .filter(|_| pod.metadata.deletion_timestamp.is_none());
            users.requested.extend(
                requested
                    .and_then(|text| annotations::fixed(text).ok())
                    .unwrap_or_default(),
            );
        }
        users
    }

    /// The IPs that a Pod runs with on an interface, each with the Pod's UID.
    fn list_running_addresses(&self, live: &Live, interface: &Name) -> Vec<(IpAddr, Name)> {
        let Ok(Object::Pod(pod)) = &live.object else {
            return Vec::new();
        };
        if !pod.has_sandbox() || self.is_terminating_on_fenced_node(live) {
            return Vec::new();
        }

        let reported = pod
            .reported_addresses()
            .into_iter()
            .filter(|shown| shown.interface.as_ref() == Some(interface));
        reported
            .map(|shown| (shown.address, live.uid.clone()))
            .collect()
    }

    /// Queues the claims of a VM whose Pod has just been imported. They may be waiting for its IPs.
    pub(super) fn queue_claims_of_vm(&self, pod: &ObjectMeta) {
        if Launcher::from_pod(pod).is_some() {
            let mut claims = self.objects.cache.keys(Kind::IpamClaim);
            claims.retain(|claim| {
                claim.namespace == pod.namespace()
                    && translate::is_launcher_of_claim(pod, &claim.name)
            });
            self.queues.reconcile.add_all(claims);
        }
    }

    /// Notes that the ledger reflects this version of a claim, so that its status can be written.
    pub(super) fn record_reconciled_claim(&self, key: &Key, live: &Live, claim: &IpamClaim) {
        if live.status["ips"].is_array() && claim.status.ips.is_empty() {
            self.cleared_claims.insert(key, &live.uid);
        } else {
            self.cleared_claims.remove(key);
        }

        self.queues
            .reconciled_claims
            .insert(key, &live.resource_version);
        self.queues.queue_write(key);
    }
}
