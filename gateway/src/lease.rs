//! The leader's view of one agent session: when its lease expires at the latest, and which IPs the
//! Node may hold.

mod boots;
mod stops;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::session::{Session, SessionState};
use tracing::debug;

pub use self::stops::StopPlan;
use crate::floating_map::Mappings;
use crate::long_lease::LongLease;
use crate::options::{GatewayOptions, to_millis, with_margin};

/// The longest time between two heartbeats of an idle agent.
pub const IDLE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a Node has to close its fence for an IP, unless the lease is longer.
const RELEASE_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// How long a move waits for the connections of an IP whose fence has closed.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

type Carried = BTreeMap<IpAddr, v1::CarriedAddress>;

fn parse_carried(reported: Vec<v1::CarriedAddress>) -> Carried {
    reported
        .into_iter()
        .filter_map(|hosted| Some((hosted.address.parse().ok()?, hosted)))
        .collect()
}

/// Whether an assignment is a later placement of the same IP for the same Egress.
fn is_continued_by(before: &v1::Assignment, now: &v1::Assignment) -> bool {
    before.egress == now.egress && before.epoch != now.epoch && before.epoch != 0 && now.epoch != 0
}

/// Takes only the bad news from a report that is no heartbeat. Its mappings count, and would open a
/// readiness gate together with an older report's hosting. Returns whether that changes anything.
fn forget_unhosted(known: &mut Carried, reported: &Carried) -> bool {
    let mut has_changed = false;
    for (address, before) in known {
        let is_hosted = reported.get(address).is_some_and(|now| now.realised);
        if before.realised && !is_hosted {
            before.realised = false;
            has_changed = true;
        }
    }
    has_changed
}

fn is_released(carried: &Carried, address: &IpAddr) -> bool {
    carried
        .get(address)
        .is_some_and(|hosted| hosted.is_released)
}

/// A Node that does not close its fence for an IP in time gets no more leases, so it loses the IP
/// anyway.
fn is_release_overdue(
    unreleased: &BTreeMap<IpAddr, Instant>,
    is_closed: impl Fn(&IpAddr) -> bool,
    lease: Duration,
    now: Instant,
) -> bool {
    unreleased.iter().any(|(address, since)| {
        now > *since + lease.max(RELEASE_TIMEOUT_MIN) && !is_closed(address)
    })
}

/// Whether two reports differ in their IPs, or in the epoch or state of one.
fn has_hosting_changed(before: &Carried, now: &Carried) -> bool {
    let summarize = |(address, hosted): (&IpAddr, &v1::CarriedAddress)| {
        (
            *address,
            hosted.epoch,
            hosted.realised,
            hosted.obstacle.clone(),
        )
    };
    before.iter().map(summarize).ne(now.iter().map(summarize))
}

/// The machine ID and boot ID of an agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Identity {
    pub machine: Name,
    pub boot: Name,
}

/// An agent that is not awake holds no IP, and no lease longer than the regular one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Awake,
    /// The agent is lost only after two idle intervals.
    Idle,
    /// The agent was idle, and must send a heartbeat within one lease.
    HeartbeatRequested,
}

#[derive(Clone, Debug)]
pub struct Agent {
    /// The session as desired, as recorded in the ledger, and as in the pending proposal.
    pub desired: Option<Session>,
    pub recorded: Option<Session>,
    pub proposed: Option<Session>,
    /// The time by which every lease of the Node has ended.
    pub lost_at: Instant,
    pub last_heartbeat: Option<Instant>,
    /// The IPs that the Node's fence may let through. `None` until the agent reports to this
    /// leader.
    pub may_hold: Option<BTreeSet<IpAddr>>,
    /// It outlasts the session.
    pub long_lease: LongLease,
    /// The egress IPs assigned to it. This is always a subset of `may_hold`.
    assignments: BTreeMap<IpAddr, v1::Assignment>,
    /// The reported IPs that are no longer assigned, each with the time since which it is due for
    /// release.
    unreleased: BTreeMap<IpAddr, Instant>,
    /// The IPs whose epoch has changed while it hosted them, as in a restore, with the epochs that
    /// they had before.
    pub inherited: BTreeMap<IpAddr, u64>,
    /// The hosted IPs in the last report.
    pub carried: Carried,
    pub own_addresses: BTreeSet<IpAddr>,
    pub error: String,
    /// As with `--egress-cilium`.
    pub ignores_floating_ips: bool,
    /// `None` if the agent has not said.
    pub mappings: Option<Mappings>,
    /// The IPs that move away from it, as in `Assignments.awaited_hand_overs`.
    departures: BTreeMap<String, u64>,
    /// Set if its last report was of a stop. It outlasts the stream.
    stop: Option<StopPlan>,
    activity: Activity,
    stream: Option<Stream>,
}

/// The agent's newest stream. Messages on older streams are ignored.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Stream {
    identity: Identity,
    /// Whether the session is that of an earlier boot, whose end no report has proven yet.
    needs_reboot_proof: bool,
    /// As in `ReportExtension`.
    earlier_epochs: BTreeMap<IpAddr, u64>,
    /// The regular lease duration, as sent in the `Welcome`.
    lease: Duration,
    /// The number of the last order, and of the last with assignments.
    last_order: u64,
    last_assignment_order: u64,
    has_new_assignments: bool,
    /// The key and duration of the lease that the last report requested, until it is granted.
    pending_lease: Option<(u32, Duration)>,
    stopping_since: Option<Instant>,
    /// Whether the agent has asked to stop, even if its session does not show that yet.
    will_stop: bool,
    /// Whether it was stopping before this stream, so that an unknown part of its time is used up.
    is_stop_inherited: bool,
    /// Whether the last order has acknowledged the stop, without a restart lease.
    may_stop_without_restart_lease: bool,
    /// Whether the next order must request a heartbeat.
    needs_heartbeat: bool,
}

impl Agent {
    /// Starts from the ledger's session, which a previous leader may have renewed as late as
    /// `renewed`.
    pub fn new(recorded: Option<Session>, renewed: Instant) -> Agent {
        let (may_hold, lease) = match &recorded {
            None
            | Some(Session {
                state: SessionState::Vanished,
                ..
            }) => (Some(BTreeSet::new()), None),
            // The ledger lists the IPs of a restarting Node, and it gets no new ones.
            Some(Session {
                state: SessionState::Restarting { holds },
                lease,
                ..
            }) => (Some(holds.iter().copied().collect()), Some(*lease)),
            // Any other Node with a session may hold any IP until it reports.
            Some(Session { lease, .. }) => (None, Some(*lease)),
        };

        Agent {
            desired: recorded.clone(),
            proposed: recorded.clone(),
            recorded,
            lost_at: renewed
                + lease.map_or_default(|lease| with_margin(Duration::from_millis(lease))),
            last_heartbeat: None,
            // The static addresses of a restarting Node are among those that it holds.
            own_addresses: may_hold.clone().unwrap_or_default(),
            may_hold,
            long_lease: LongLease::default(),
            assignments: BTreeMap::new(),
            unreleased: BTreeMap::new(),
            inherited: BTreeMap::new(),
            carried: BTreeMap::new(),
            error: String::new(),
            ignores_floating_ips: false,
            mappings: None,
            departures: BTreeMap::new(),
            stop: None,
            activity: Activity::Awake,
            stream: None,
        }
    }

    pub fn state(&self) -> Option<&SessionState> {
        self.desired.as_ref().map(|session| &session.state)
    }

    /// Whether it may hold a lease.
    pub fn is_leased(&self) -> bool {
        self.state()
            .is_some_and(|state| *state != SessionState::Vanished)
    }

    pub fn is_active(&self) -> bool {
        self.state() == Some(&SessionState::Active)
    }

    /// Whether it is active, and the ledger has its session with this boot.
    pub fn is_active_in(&self, boot: &Name) -> bool {
        let has_boot =
            |session: Option<&Session>| session.is_some_and(|session| session.boot == *boot);
        self.is_active() && has_boot(self.desired.as_ref()) && has_boot(self.recorded.as_ref())
    }

    /// Whether it gives up an IP that the ledger has not moved yet, as in a shutdown.
    pub fn is_withdrawing_from(&self, address: IpAddr, epoch: u64) -> bool {
        let carried = self.carried.get(&address);
        self.state() == Some(&SessionState::Withdrawn)
            && carried.is_some_and(|hosted| hosted.epoch == epoch)
    }

    /// Whether the ledger has a session of which this leader has had no heartbeat.
    pub fn is_unconfirmed(&self) -> bool {
        self.recorded.is_some() && self.last_heartbeat.is_none()
    }

    pub fn has_proposal(&self) -> bool {
        self.recorded != self.proposed || self.long_lease.recorded != self.long_lease.proposed
    }

    pub fn holds_nothing(&self) -> bool {
        self.may_hold.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Whether it is expected to send fast heartbeats. Only then may it get an address.
    pub fn is_awake(&self) -> bool {
        self.activity == Activity::Awake
    }

    /// Whether the agent has not reported in this term: see [`Agent::presume_idle`].
    pub fn is_presumed_idle(&self) -> bool {
        !self.is_awake() && self.last_heartbeat.is_none()
    }

    /// The time of the last heartbeat, or of the request for one.
    pub fn silent_since(&self, lease: Duration) -> Instant {
        self.lost_at
            .checked_sub(with_margin(lease))
            .unwrap_or(self.lost_at)
    }

    /// The time at which the agent has missed two heartbeats.
    pub fn suspicion_deadline(&self, lease: Duration) -> Instant {
        self.silent_since(lease) + lease / 3
    }

    /// Requests a heartbeat from an idle agent, to arrive within one lease. Returns whether the
    /// agent was idle.
    pub fn request_heartbeat(&mut self, lease: Duration, now: Instant) -> bool {
        if self.activity != Activity::Idle {
            return false;
        }

        // An idle agent's last lease is a regular one, so it ends before the new deadline.
        self.activity = Activity::HeartbeatRequested;
        self.lost_at = self.lost_at.min(now + with_margin(lease));
        self.request_report();
        true
    }

    /// Requests a heartbeat without changing any deadline.
    pub fn request_report(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.needs_heartbeat = true;
        }
    }

    /// Marks the agent idle once every lease from before this term has ended. It holds no IP, but
    /// keeps its session.
    pub fn presume_idle(&mut self, now: Instant) {
        self.long_lease.end_renewals(now);
        self.may_hold = Some(BTreeSet::new());
        self.activity = Activity::Idle;
        self.lost_at = now + IDLE_HEARTBEAT_INTERVAL * 2;
    }

    /// Extends the deadline of an idle agent whose stream is queued for admission, because it
    /// cannot send heartbeats.
    pub fn keep_queued_session(&mut self, boot: &Name, now: Instant) {
        if !self.is_awake()
            && self
                .desired
                .as_ref()
                .is_some_and(|session| session.boot == *boot)
        {
            self.activity = Activity::Idle;
            self.lost_at = self.lost_at.max(now + IDLE_HEARTBEAT_INTERVAL * 2);
        }
    }

    /// Whether it may keep hosting its egress IPs.
    pub fn may_host_ips(&self) -> bool {
        matches!(
            self.state(),
            Some(SessionState::Active | SessionState::Restarting { .. })
        )
    }

    /// Whether the Node may be assigned a new IP, which requires that every later leader waits for
    /// its report.
    pub fn accepts_new_ips(&self) -> bool {
        // An assignment could not be added to what it may hold.
        if self.may_hold.is_none() {
            return false;
        }
        // Its next session may list its IPs, and would lack the new one.
        if self.stream.as_ref().is_some_and(|stream| stream.will_stop) {
            return false;
        }

        // A later leader may find any of the three, and only an active one may hold any IP.
        let is_active = |session: &Option<Session>| {
            session
                .as_ref()
                .is_some_and(|session| session.state == SessionState::Active)
        };
        is_active(&self.desired) && is_active(&self.recorded) && is_active(&self.proposed)
    }

    /// Whether this or a previous leader has sent it this placement. If so, no other Node has
    /// received it since.
    pub fn was_assigned(&self, address: IpAddr, epoch: u64) -> bool {
        if let Some(assignment) = self.assignments.get(&address)
            && assignment.epoch == epoch
        {
            return true;
        }

        // Every move changes the epoch, so the report shows a previous leader's assignment. It does
        // not count once this leader has stopped waiting for the Node to release the IP.
        let reported = self.carried.get(&address);
        let held = self.may_hold.as_ref();
        reported.is_some_and(|hosted| hosted.epoch == epoch)
            && held.is_some_and(|held| held.contains(&address))
    }

    /// Its report of an IP, if no valid lease backs that and this leader has not assigned the IP. Such
    /// an epoch proves nothing if the ledger has gone back.
    pub fn find_lapsed_claim(&self, address: IpAddr) -> Option<&v1::CarriedAddress> {
        let reported = self.carried.get(&address);
        reported.filter(|hosted| {
            hosted.epoch != 0 && !hosted.is_leased && !self.assignments.contains_key(&address)
        })
    }

    /// Whether it reports an IP in another epoch, although it is no longer assigned that IP.
    pub fn has_stale_placement(&self, address: IpAddr, epoch: u64) -> bool {
        let is_kept =
            self.assignments.contains_key(&address) || self.inherited.contains_key(&address);
        let reported = self.carried.get(&address);

        !is_kept && reported.is_some_and(|hosted| hosted.epoch != epoch)
    }

    pub fn assignment_of(&self, address: IpAddr) -> Option<&v1::Assignment> {
        self.assignments.get(&address)
    }

    /// The last report of an IP, if it is about this assignment, or about an earlier one that this
    /// continues.
    pub fn find_carried(
        &self,
        address: IpAddr,
        assignment: &v1::Assignment,
    ) -> Option<&v1::CarriedAddress> {
        let continues = self.inherited.contains_key(&address)
            || self
                .assignments
                .get(&address)
                .is_some_and(|before| is_continued_by(before, assignment));
        self.carried
            .get(&address)
            .filter(|hosted| hosted.epoch == assignment.epoch || continues)
    }

    pub fn has_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether its stream has had an order with assignments.
    pub fn has_assignments(&self) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|stream| stream.last_assignment_order != 0)
    }

    pub fn identity(&self) -> Option<&Identity> {
        self.stream.as_ref().map(|stream| &stream.identity)
    }

    /// Whether a new stream would get the configured lease in place of a shorter one, and this one
    /// has had a grant.
    pub fn has_outdated_stream(&self, lease: Duration) -> bool {
        let is_short = |stream: &Stream| {
            stream.lease < lease
                && stream.last_assignment_order != 0
                && stream.stopping_since.is_none()
        };
        self.stream.as_ref().is_some_and(is_short) && self.is_covered_by_ledger(lease)
    }

    pub fn close_stream(&mut self) {
        self.stream = None;
    }

    /// Returns whether the heartbeat changes anything.
    pub fn handle_report(
        &mut self,
        node: &Name,
        report: v1::NodeReport,
        extension: &v1::ReportExtension,
        options: &GatewayOptions,
        stop: Option<StopPlan>,
        now: Instant,
    ) -> bool {
        let Some(stream) = &mut self.stream else {
            return false;
        };
        stream.record_earlier_epochs(extension);
        self.error = report.trouble;
        self.ignores_floating_ips = report.floating_digest.is_none();

        // The agent has armed no lease, so its deadline must not move.
        if report.lease == 0 {
            return false;
        }

        let boot = stream.identity.boot.clone();
        let is_current = report.obeyed >= stream.last_assignment_order;

        let carried = parse_carried(report.carried);
        if report.obeyed == 0 {
            self.resume_long_lease(&carried);
        }
        let may_hold = self.compute_may_hold(&carried, is_current, now);
        let unreleased = self.compute_unreleased(&may_hold, now);

        // The report is read first, because it may be the one that has the release.
        let is_closed = |address: &IpAddr| is_current && is_released(&carried, address);
        if is_release_overdue(&unreleased, is_closed, options.lease, now) {
            debug!(%node, ips = ?unreleased.keys(), "granting no lease: a release is overdue");
            return forget_unhosted(&mut self.carried, &carried);
        }

        // From here on, the report counts as a heartbeat.
        self.unreleased = unreleased;
        let activity = self.wake(options.lease, now);

        let last_lease = report.last_lease_ms.map(Duration::from_millis);
        let has_new_stop = std::mem::replace(&mut self.stop, stop) != stop;
        let (state, length) = self.choose_session_state(last_lease, &may_hold, options);

        // The first order of a stream grants a lease. Until the fence has applied it, a longer one
        // may be in effect.
        let may_have_longer_lease = report.obeyed == 0 || last_lease.is_some();
        let lease = self.renew_deadline(length, may_have_longer_lease, now);
        self.record_lease_request(report.lease, last_lease.is_some(), now);
        let wanted = Session { boot, lease, state };
        let is_new_session = self.desired.as_ref() != Some(&wanted);
        if is_new_session {
            debug!(%node, state = wanted.state.name(), lease_ms = lease, ?stop, "the session has changed");
        }

        let own_addresses = report
            .own_addresses
            .iter()
            .filter_map(|address| address.parse().ok())
            .collect();
        let has_given_up = self
            .may_hold
            .as_ref()
            .is_none_or(|before| before.len() > may_hold.len());
        let has_changed = has_given_up
            || has_new_stop
            || self.last_heartbeat.is_none()
            || activity == Activity::HeartbeatRequested
            || is_new_session
            || self.own_addresses != own_addresses
            || has_hosting_changed(&self.carried, &carried);

        self.desired = Some(wanted);
        self.may_hold = Some(may_hold);
        self.last_heartbeat = Some(now);
        self.carried = carried;
        self.own_addresses = own_addresses;
        self.update_long_lease(node, extension, report.obeyed, now) || has_changed
    }

    /// The IPs that the Node may hold although they are no longer assigned to it, each with the
    /// time at which a report first showed that.
    fn compute_unreleased(
        &self,
        may_hold: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> BTreeMap<IpAddr, Instant> {
        may_hold
            .iter()
            .filter(|address| !self.assignments.contains_key(*address))
            .map(|address| {
                let since = self.unreleased.get(address).copied().unwrap_or(now);
                (*address, since)
            })
            .collect()
    }

    /// Gives an idle agent the deadline of the regular lease again. Returns its previous activity.
    fn wake(&mut self, lease: Duration, now: Instant) -> Activity {
        let activity = std::mem::replace(&mut self.activity, Activity::Awake);
        if activity != Activity::Awake {
            self.lost_at = now + with_margin(lease);
            if let Some(stream) = &mut self.stream {
                stream.needs_heartbeat = false;
            }
        }
        activity
    }

    /// Declares the Node lost no sooner than `length` and the margin after this heartbeat. Returns
    /// the longest lease that may be valid there, in milliseconds, for its session.
    ///
    /// While a longer lease of the previous session may be in effect, neither of the two shrinks.
    fn renew_deadline(
        &mut self,
        length: Duration,
        may_have_longer_lease: bool,
        now: Instant,
    ) -> u64 {
        let previous = self
            .desired
            .as_ref()
            .filter(|session| session.state != SessionState::Vanished);
        if let Some(previous) = previous
            && may_have_longer_lease
        {
            self.lost_at = self.lost_at.max(now + with_margin(length));
            to_millis(length).max(previous.lease)
        } else {
            self.lost_at = now + with_margin(length);
            to_millis(length)
        }
    }

    /// Records the armed lease that an order may grant, and since when the agent is stopping.
    fn record_lease_request(&mut self, key: u32, is_stopping: bool, now: Instant) {
        let Some(stream) = &mut self.stream else {
            return;
        };

        // A stopping agent activates its restart lease on the shutdown ack.
        stream.pending_lease = Some((key, stream.lease));
        if is_stopping {
            stream.stopping_since.get_or_insert(now);
        } else {
            stream.stopping_since = None;
        }
    }

    /// Whether the long lease is that of the present session's boot.
    pub fn owns_long_lease(&self) -> bool {
        let boot = self.desired.as_ref().map(|session| &session.boot);
        self.is_leased() && boot == Some(self.long_lease.boot())
    }

    /// A lost Node that returns within its long lease has never stopped hosting those IPs.
    fn resume_long_lease(&mut self, carried: &Carried) {
        let boot = self.identity().map(|identity| &identity.boot);
        if boot == Some(self.long_lease.boot())
            && let Some(may_hold) = &mut self.may_hold
        {
            let reported = carried.keys();
            may_hold.extend(reported.filter(|address| self.long_lease.holds(**address)));
        }
    }

    /// The last step of an accepted report. Returns whether anything has changed.
    fn update_long_lease(
        &mut self,
        node: &Name,
        extension: &v1::ReportExtension,
        obeyed: u64,
        now: Instant,
    ) -> bool {
        // One boot's report says nothing about the timers of another.
        if !self.owns_long_lease() {
            return false;
        }
        let Some(stream) = &self.stream else {
            return false;
        };
        let is_restarting = matches!(self.state(), Some(SessionState::Restarting { .. }));

        let requested = extension.long_lease_ips.iter().take(Session::HOLDS_MAX);
        let requested = requested.filter_map(|address| address.parse().ok());
        let mut has_changed = self.long_lease.set_requested(requested.collect());

        // Before a stream's first order, the fence has what an earlier stream has permitted.
        let is_enforced = if stream.last_assignment_order == 0 {
            self.carried.is_empty()
        } else {
            obeyed >= stream.last_assignment_order && !stream.has_new_assignments
        };
        if is_enforced && self.long_lease.confirm_release(&self.assignments) {
            debug!(%node, order = obeyed, "the Node has released IPs from its long lease");
            has_changed = true;
        }

        // A grant that the fence enforces has revoked the restart lease.
        if is_restarting && extension.has_long_restart_lease {
            has_changed |= self.long_lease.begin_restart(now);
        } else if is_enforced && stream.stopping_since.is_none() {
            has_changed |= self.long_lease.end_restart();
        }
        has_changed
    }

    /// The IPs that the Node may hold after a report. `is_current` means that its fence has applied
    /// the last assignments.
    fn compute_may_hold(
        &self,
        carried: &Carried,
        is_current: bool,
        now: Instant,
    ) -> BTreeSet<IpAddr> {
        let mut may_hold = self
            .may_hold
            .clone()
            .unwrap_or_else(|| carried.keys().copied().collect());

        // An order that the fence has not applied yet may still add an IP that the report lacks.
        if !is_current {
            return may_hold;
        }

        // Once the fence has closed for an IP, the wait is only for its connections, so it may time
        // out.
        let has_export_timed_out = |address: &IpAddr| {
            is_released(carried, address)
                && self
                    .unreleased
                    .get(address)
                    .is_some_and(|since| now > *since + EXPORT_TIMEOUT)
        };
        may_hold.retain(|address| {
            self.assignments.contains_key(address)
                || (carried.contains_key(address) && !has_export_timed_out(address))
        });
        may_hold
    }

    /// No lease is granted that a later leader would not find in the ledger.
    fn is_covered_by_ledger(&self, length: Duration) -> bool {
        let covers = |session: &Session| {
            let is_same_boot = self
                .desired
                .as_ref()
                .is_some_and(|wanted| wanted.boot == session.boot);
            is_same_boot
                && session.lease >= to_millis(length)
                && session.state != SessionState::Vanished
        };

        // The pending proposal counts too, because it may end the session or shorten its lease.
        self.recorded.as_ref().is_some_and(covers) && self.proposed.as_ref().is_some_and(covers)
    }

    /// The deadline for renewing the regular lease without another check. It is before `lost_at`.
    pub fn renewable_until(&self, lease: Duration, now: Instant) -> Option<Instant> {
        // The deadline of an idle agent does not follow from its last heartbeat.
        if !self.is_awake() {
            return None;
        }
        // A later leader would not wait for the lease.
        if !self.is_covered_by_ledger(self.stream.as_ref()?.lease) {
            return None;
        }
        // Only the end of its lease takes an IP from a Node that does not release it.
        let is_closed = |address: &IpAddr| is_released(&self.carried, address);
        if is_release_overdue(&self.unreleased, is_closed, lease, now) {
            return None;
        }

        self.last_heartbeat.map(|at| at + lease)
    }

    /// Accounts for a lease that the renewer may have granted, on the current stream or an earlier
    /// one.
    pub fn record_renewal(&mut self, is_on_current_stream: bool, lease: Duration, now: Instant) {
        if self.is_leased() {
            self.lost_at = self.lost_at.max(now + with_margin(lease));
        }

        if is_on_current_stream && let Some(stream) = &mut self.stream {
            stream.pending_lease = None;
        }
    }

    /// Records the IPs that the last report has under a valid lease. No other Node can have them.
    pub fn inherit_leased_ips(&mut self) {
        let leased = self
            .carried
            .iter()
            .filter(|(_, hosted)| hosted.is_leased && hosted.epoch != 0);
        self.inherited = leased
            .map(|(address, hosted)| (*address, hosted.epoch))
            .collect();

        // A static IP needs no lease, and its epoch never changes.
        let statics = self
            .carried
            .iter()
            .filter(|(_, hosted)| hosted.epoch == 0)
            .map(|(address, _)| address);
        if let Some(held) = &mut self.may_hold {
            held.extend(self.inherited.keys().chain(statics));
        }
    }

    /// `departures` are the IPs that move away from the Node, with the epochs of their next
    /// placements.
    pub fn set_assignments(
        &mut self,
        mut assignments: BTreeMap<IpAddr, v1::Assignment>,
        departures: impl Iterator<Item = (IpAddr, u64)>,
    ) {
        self.inherited
            .retain(|address, _| assignments.contains_key(address));
        for (address, assignment) in &mut assignments {
            // A move that comes back before the Node has released the IP interrupts nothing.
            if let Some(before) = self.assignments.get(address)
                && is_continued_by(before, assignment)
            {
                self.inherited.insert(*address, before.epoch);
            }
            assignment.is_continued = self.inherited.contains_key(address);
        }

        let departures = departures.filter(|(address, _)| !assignments.contains_key(address));
        let departures = departures
            .map(|(address, epoch)| (address.to_string(), epoch))
            .collect();
        let has_new_permits = self.long_lease.update_permitted(&assignments);
        if let Some(stream) = &mut self.stream {
            stream.has_new_assignments |=
                has_new_permits || self.assignments != assignments || self.departures != departures;
        }

        // A Node may hold an IP from the moment of its assignment, before any report shows it.
        if let Some(held) = &mut self.may_hold {
            held.extend(assignments.keys());
        }
        self.unreleased
            .retain(|address, _| !assignments.contains_key(address));
        self.assignments = assignments;
        self.departures = departures;
    }

    /// Extends the deadlines by a stall of the leader that ends `now`.
    pub fn extend_deadline(&mut self, stall: Duration, now: Instant) {
        self.lost_at += self
            .last_heartbeat
            .map_or(stall, |last_heartbeat| stall.min(now - last_heartbeat));
        for since in self.unreleased.values_mut() {
            *since += stall.min(now - *since);
        }
    }

    /// The next order, or `None` if it would be empty. `has_more` means that the caller will add to
    /// it.
    pub fn next_order(
        &mut self,
        has_more: bool,
        is_witness: bool,
        now: Instant,
    ) -> Option<v1::NodeOrder> {
        // A Node without a session gets no order before it reports.
        let (Some(stream), Some(_)) = (&self.stream, &self.desired) else {
            return None;
        };
        let is_covered = stream
            .pending_lease
            .is_some_and(|(_, length)| self.is_covered_by_ledger(length));
        let may_stop = self.may_stop(is_witness, now);

        // An agent takes `farewell` as the grant of a restart lease for all IPs that it has.
        let has_farewell = self.holds_nothing() || self.state() != Some(&SessionState::Withdrawn);
        let stream = self.stream.as_mut()?;

        // The request stays pending until the ledger covers it, or a later leader would not wait
        // for this lease.
        let granted = if is_covered {
            stream.pending_lease.take()
        } else {
            None
        };
        let lease = granted.map(|(key, _)| key);

        let has_news = has_more || stream.has_new_assignments || stream.needs_heartbeat;
        // A stream gets its first assignments only together with a lease.
        let awaits_first_lease = stream.last_assignment_order == 0;
        if lease.is_none() && (awaits_first_lease || !has_news) {
            return None;
        }

        stream.may_stop_without_restart_lease = may_stop && !has_farewell;
        stream.last_order += 1;
        let mut assignments = None;
        if std::mem::take(&mut stream.has_new_assignments) {
            stream.last_assignment_order = stream.last_order;
            assignments = Some(v1::Assignments {
                items: self.assignments.values().cloned().collect(),
                awaited_hand_overs: self.departures.clone(),
            });
        }

        Some(v1::NodeOrder {
            number: stream.last_order,
            lease: lease.unwrap_or(0),
            farewell: may_stop && has_farewell,
            report_now: std::mem::take(&mut stream.needs_heartbeat),
            assignments,
            ..v1::NodeOrder::default()
        })
    }

    /// Makes the agent idle, if this order grants the regular lease to a Node that holds no IP.
    pub fn make_idle_if_unused(
        &mut self,
        order: &mut v1::NodeOrder,
        lease: Duration,
        now: Instant,
    ) {
        // An IP needs a lease without gaps.
        if order.lease == 0 || !self.holds_nothing() {
            return;
        }
        // A stopping agent needs its next heartbeat for the shutdown ack.
        if !self.has_stream() || self.is_stopping() {
            return;
        }
        // A request for a heartbeat shortens the deadline, which would not cover a longer lease.
        let session = self.desired.as_ref();
        if session.is_none_or(|session| session.lease != to_millis(lease)) {
            return;
        }

        order.idle_ms = IDLE_HEARTBEAT_INTERVAL
            .as_millis()
            .try_into()
            .unwrap_or(u32::MAX);
        self.activity = Activity::Idle;
        self.lost_at = now + IDLE_HEARTBEAT_INTERVAL * 2 + with_margin(lease);
    }

    /// An order without lease and assignments.
    pub fn empty_order(&mut self) -> Option<v1::NodeOrder> {
        let stream = self.stream.as_mut()?;
        stream.last_order += 1;
        Some(v1::NodeOrder {
            number: stream.last_order,
            ..v1::NodeOrder::default()
        })
    }

    /// Call only after every lease of the Node has ended.
    pub fn end_session(&mut self, has_vanished: bool, now: Instant) {
        let desired = match self.desired.take() {
            Some(session) if has_vanished => Some(Session {
                state: SessionState::Vanished,
                ..session
            }),
            _ => None,
        };
        let recorded = self.recorded.take();
        let proposed = self.proposed.take();
        self.long_lease.end_renewals(now);

        *self = Agent {
            desired,
            recorded,
            proposed,
            mappings: self.mappings.take(),
            long_lease: std::mem::take(&mut self.long_lease),
            last_heartbeat: self.last_heartbeat,
            ..Agent::new(None, now)
        };
    }
}
