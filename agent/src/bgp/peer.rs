//! One BGP peer: reconnects with backoff, and on shutdown either withdraws the routes or begins a
//! graceful restart.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::v1::bgp_config::Peer;
use holdfast_api::v1::{BgpConfig, BgpPeerStatus};
use holdfast_backoff::ExponentialBackoff;
use netgauze_bgp_pkt::notification::{BgpNotificationMessage, CeaseError};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::error::Error;
use super::peering::{HOLD_SECONDS_MIN, Peering};
use super::session::{BgpSession, Routes};
use super::status::{PeerKey, State, Statuses};
use super::{messages, other_daemon};

/// The shortest restart time, with which a crash leaves routes no longer than a power cut does.
const RESTART_TIME: Duration = Duration::from_secs(HOLD_SECONDS_MIN as u64);
/// A router refuses connections for a moment after a session has ended.
const BACKOFF: ExponentialBackoff = ExponentialBackoff {
    min: Duration::from_millis(50),
    max: Duration::from_secs(2),
    jitter: 0.25,
};
/// How long the last session stays up. BGP acknowledges nothing, and a router that sees the close
/// before it has processed the End-of-RIB drops the routes.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// How long the session of another daemon counts after it was last seen. That covers the daemon's
/// graceful restart.
const OTHER_DAEMON_TIMEOUT: Duration = Duration::from_mins(2);
const OTHER_DAEMON_INTERVAL: Duration = Duration::from_secs(5);

/// The speaker's desired state.
#[derive(Default)]
pub struct Desired {
    pub config: BgpConfig,
    /// `None` until the agent knows its IPs.
    pub routes: Option<Arc<Routes>>,
    pub stop: Option<Stop>,
    /// How long the kernel forwards for all routes after a crash.
    pub crash_time: Duration,
    /// The routers to which another daemon tries to connect.
    pub contested: BTreeSet<IpAddr>,
}

#[derive(Clone, Copy)]
pub enum Stop {
    /// The routers drop the routes at once.
    Withdraw,
    /// The routers keep the routes this long.
    Restart(Duration),
}

impl Desired {
    fn restart_time(&self) -> Duration {
        self.crash_time.max(RESTART_TIME)
    }

    pub fn peers(&self) -> &[Peer] {
        if self.config.policy.is_empty() {
            &[]
        } else {
            &self.config.peers
        }
    }

    /// Whether the peer is still wanted with these settings.
    fn has_peer(&self, config: &BgpConfig, peer: &Peer) -> bool {
        self.stop.is_none()
            && (self.config.local_asn, &self.config.router_id)
                == (config.local_asn, &config.router_id)
            && self.peers().contains(peer)
    }
}

pub fn peer_key(peer: &Peer) -> PeerKey {
    (peer.address.clone(), peer.port)
}

/// Runs until the speaker stops, or the peer is removed or changed.
pub async fn run(
    config: BgpConfig,
    peer: Peer,
    mut desired: watch::Receiver<Desired>,
    statuses: Arc<Statuses>,
) {
    let task = Task {
        config,
        peer,
        statuses,
    };
    match Peering::new(&task.config, &task.peer) {
        Ok(peering) => task.maintain_session(&peering, &mut desired).await,
        Err(error) => {
            task.report_state(State::Idle, &error.to_string());
            task.wait_until_removed(&mut desired).await;
        }
    }
    task.statuses.set(&peer_key(&task.peer), None);
}

struct Task {
    config: BgpConfig,
    peer: Peer,
    statuses: Arc<Statuses>,
}

impl Task {
    async fn maintain_session(&self, peering: &Peering, desired: &mut watch::Receiver<Desired>) {
        // A new session would stop the router's restart timer, which bounds the routes of the
        // previous agent.
        self.report_state(State::Idle, "the agent does not know its egress IPs yet");
        drop(
            desired
                .wait_for(|it| it.routes.is_some() || !it.has_peer(&self.config, &self.peer))
                .await,
        );

        let mut failures = 0_u32;
        let mut has_restarted = true;
        let mut last_error = String::new();
        let mut router_restart_end = Instant::now();
        loop {
            self.wait_for_other_daemon(peering, desired).await;

            let restart_time = desired.borrow().restart_time();
            let open = messages::build_open(peering, has_restarted, restart_time);
            // Each change costs a pass of the data plane and a report, so a peer that keeps failing
            // stays `Idle`.
            let progress = |state: State| {
                if last_error.is_empty() {
                    self.report_state(state, "");
                }
            };
            let attempt = tokio::select! {
                biased;
                () = self.wait_until_removed(desired) => return,
                attempt = BgpSession::establish(peering, &open, progress) => attempt,
            };

            let (error, failed) = match attempt {
                Ok(session) => {
                    info!(peer = %peering.address, "the BGP session is established");
                    let has_no_restart_helper = !session.capabilities.graceful_restart;
                    self.set_status(&BgpPeerStatus {
                        has_no_restart_helper,
                        ..self.build_status(State::Established, "")
                    });

                    let router_restart_time = session.capabilities.restart_time;
                    let began = Instant::now();
                    let Some((error, failed)) = self
                        .serve_sessions(peering, session, restart_time, desired)
                        .await
                    else {
                        return;
                    };

                    // RFC 4724: only a connection that the router ends without a NOTIFICATION
                    // begins its restart.
                    let is_restart = match &error {
                        Error::Io(it) => matches!(
                            it.kind(),
                            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
                        ),
                        other => matches!(other, Error::Closed),
                    };
                    router_restart_end = Instant::now()
                        + if is_restart {
                            router_restart_time
                        } else {
                            Duration::ZERO
                        };

                    has_restarted = false;
                    last_error.clear();
                    // A router that ends each session at once, as for a prefix limit, must not
                    // cause a tight reconnect loop.
                    if began.elapsed() > RESTART_TIME {
                        failures = 0;
                    }
                    (error, failed)
                }
                Err(error) => (error, None),
            };

            let text = error.to_string();
            if text != last_error {
                warn!(peer = %peering.address, %error, "the BGP session is down");
                last_error = text;
            }
            let is_router_restarting = Instant::now() < router_restart_end;
            self.set_status(&BgpPeerStatus {
                is_router_restarting,
                ..self.build_status(State::Idle, &last_error)
            });
            if let Some(session) = failed {
                session.close(error.to_notification()).await;
            }

            drop(
                timeout(
                    BACKOFF.delay_after(failures),
                    self.wait_until_removed(desired),
                )
                .await,
            );
            failures = failures.saturating_add(1);
        }
    }

    /// Returns once no other daemon of this Node peers with the router, or the peer is unwanted.
    async fn wait_for_other_daemon(
        &self,
        peering: &Peering,
        desired: &mut watch::Receiver<Desired>,
    ) {
        let router = peering.address;
        let mut last_seen = None::<Instant>;
        loop {
            let is_contested = desired.borrow().contested.contains(&router.ip());
            if is_contested
                || spawn_blocking(move || other_daemon::has_session(router))
                    .await
                    .unwrap_or(true)
            {
                last_seen = Some(Instant::now());
            } else if last_seen.is_none_or(|at| at.elapsed() > OTHER_DAEMON_TIMEOUT) {
                return;
            }
            let idle = self.build_status(State::Idle, &Error::OtherDaemon.to_string());
            self.set_status(&BgpPeerStatus {
                has_other_daemon: true,
                ..idle
            });
            if timeout(OTHER_DAEMON_INTERVAL, self.wait_until_removed(desired))
                .await
                .is_ok()
            {
                return;
            }
        }
    }

    /// Announces the routes as they change, and replaces the session when its restart time does.
    /// Returns the error with any session that is left to close, or `None` once the peer is
    /// unwanted.
    async fn serve_sessions<'a>(
        &self,
        peering: &'a Peering,
        mut session: BgpSession<'a>,
        mut restart_time: Duration,
        desired: &mut watch::Receiver<Desired>,
    ) -> Option<(Error, Option<BgpSession<'a>>)> {
        loop {
            let (routes, wanted_time, is_wanted) = {
                let desired = desired.borrow_and_update();
                if desired.contested.contains(&peering.address.ip()) {
                    return Some((Error::OtherDaemon, Some(session)));
                }
                (
                    desired.routes.clone().unwrap_or_default(),
                    desired.restart_time(),
                    desired.has_peer(&self.config, &self.peer),
                )
            };
            session.announce_routes(&routes);
            if !is_wanted {
                break;
            }

            // The routes go out first, so that no failover waits for a new session.
            let is_outdated = wanted_time != restart_time && session.has_routes_to_keep();
            tokio::select! {
                error = session.serve() => return Some((error, Some(session))),
                changed = desired.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => break,
                },
                () = sleep(SETTLE_TIME), if is_outdated => {}
            }

            info!(peer = %peering.address, time = ?wanted_time, "changing the BGP restart time");
            session.close(None).await;
            restart_time = wanted_time;
            match reopen_session(peering, restart_time).await {
                Some(next) => session = next,
                None => return Some((Error::Io(ErrorKind::TimedOut.into()), None)),
            }
        }

        end_session(peering, session, restart_time, desired).await;
        None
    }

    async fn wait_until_removed(&self, desired: &mut watch::Receiver<Desired>) {
        drop(
            desired
                .wait_for(|it| !it.has_peer(&self.config, &self.peer))
                .await,
        );
    }

    fn report_state(&self, state: State, error: &str) {
        self.set_status(&self.build_status(state, error));
    }

    fn set_status(&self, status: &BgpPeerStatus) {
        self.statuses.set(&peer_key(&self.peer), Some(status));
    }

    fn build_status(&self, state: State, error: &str) -> BgpPeerStatus {
        let is_ipv6 = self
            .peer
            .address
            .parse::<IpAddr>()
            .is_ok_and(|it| it.to_canonical().is_ipv6());
        BgpPeerStatus {
            address: self.peer.address.clone(),
            port: self.peer.port,
            asn: self.peer.asn,
            state: format!("{state:?}"),
            error: error.to_owned(),
            ipv4: state == State::Established && !is_ipv6,
            ipv6: state == State::Established && is_ipv6,
            ..BgpPeerStatus::default()
        }
    }
}

/// Ends the session of a peer that is no longer wanted.
async fn end_session(
    peering: &Peering,
    session: BgpSession<'_>,
    restart_time: Duration,
    desired: &watch::Receiver<Desired>,
) {
    let (stop, routes) = {
        let desired = desired.borrow();
        (desired.stop, desired.routes.clone().unwrap_or_default())
    };
    let cease = match stop {
        None => CeaseError::OtherConfigurationChange {
            value: Box::default(),
        },
        Some(Stop::Withdraw) => CeaseError::AdministrativeShutdown {
            value: Box::default(),
        },
        Some(Stop::Restart(time)) => {
            let is_outdated =
                time.max(RESTART_TIME) != restart_time && session.has_routes_to_keep();
            session.close(None).await;
            if is_outdated && !extend_restart(peering, &routes, time).await {
                warn!(peer = %peering.address, "cannot extend graceful restart; the router will drop the routes");
            }
            return;
        }
    };
    session
        .close(Some(BgpNotificationMessage::CeaseError(cease)))
        .await;
}

/// Opens a session in the place of one that was just closed, because only an OPEN can change the
/// restart time. The router keeps the routes meanwhile, for the restart time of the previous one.
async fn reopen_session(peering: &Peering, time: Duration) -> Option<BgpSession<'_>> {
    let open = messages::build_open(peering, true, time);
    let connecting = async {
        loop {
            if let Ok(session) = BgpSession::establish(peering, &open, drop).await {
                return session;
            }
            sleep(BACKOFF.min).await;
        }
    };
    timeout(RESTART_TIME, connecting).await.ok()
}

/// Opens and closes one more session with this restart time. Returns whether that has worked.
async fn extend_restart(peering: &Peering, routes: &Routes, time: Duration) -> bool {
    let Some(mut session) = reopen_session(peering, time).await else {
        return false;
    };
    session.announce_routes(routes);
    let has_lasted = timeout(SETTLE_TIME, session.serve()).await.is_err();
    session.close(None).await;
    has_lasted
}
