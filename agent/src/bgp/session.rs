//! One BGP session, from the TCP connection to its close.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use netgauze_bgp_pkt::BgpMessage;
use netgauze_bgp_pkt::notification::BgpNotificationMessage;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

use super::error::Error;
use super::messages::{self, Capabilities, Received};
use super::peering::Peering;
use super::socket;
use super::status::State;

/// How long to wait for the router to close its side of the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The IPs to announce, with their epochs.
pub type Routes = BTreeMap<IpAddr, u64>;

/// Messages wait in buffers, so [`BgpSession::serve`] can be cancelled without tearing one.
pub struct BgpSession<'a> {
    peering: &'a Peering,
    stream: TcpStream,
    next_hop: IpAddr,
    inbox: Vec<u8>,
    outbox: Vec<u8>,
    hold_time: Duration,
    hold_deadline: Instant,
    /// `None` until the router's OPEN is accepted.
    next_keepalive: Option<Instant>,
    pub capabilities: Capabilities,
    /// `None` until the End-of-RIB is sent.
    announced: Option<Routes>,
}

impl<'a> BgpSession<'a> {
    /// Connects, and sends this OPEN. `report` is called with each state before `Established`.
    pub async fn establish(
        peering: &'a Peering,
        open: &BgpMessage,
        report: impl Fn(State),
    ) -> Result<BgpSession<'a>, Error> {
        report(State::Connect);
        let stream = socket::connect(peering).await?;
        let hold_time = Duration::from_secs(peering.hold_seconds.into());
        let mut session = BgpSession {
            peering,
            next_hop: stream.local_addr()?.ip(),
            stream,
            inbox: Vec::with_capacity(4096),
            outbox: Vec::new(),
            hold_time,
            hold_deadline: Instant::now() + hold_time,
            next_keepalive: None,
            capabilities: Capabilities::default(),
            announced: None,
        };
        match session.handshake(open, report).await {
            Ok(()) => Ok(session),
            Err(error) => {
                session.close(error.to_notification()).await;
                Err(error)
            }
        }
    }

    async fn handshake(&mut self, open: &BgpMessage, report: impl Fn(State)) -> Result<(), Error> {
        messages::write_message(&mut self.outbox, open);
        report(State::OpenSent);
        let Received::Open(answer) = self.receive().await? else {
            return Err(Error::OutOfOrder);
        };
        self.capabilities = messages::validate_open(self.peering, &answer)?;
        self.hold_time = self
            .hold_time
            .min(Duration::from_secs(answer.hold_time().into()));
        self.send_keepalive();
        report(State::OpenConfirm);
        let Received::KeepAlive = self.receive().await? else {
            return Err(Error::OutOfOrder);
        };
        Ok(())
    }

    /// Queues UPDATEs for the changes since the last call. The first call ends with the End-of-RIB.
    pub fn announce_routes(&mut self, routes: &Routes) {
        let mut routes = routes.clone();
        routes.retain(|address, _| self.peering.has_family_of(*address));
        let is_first = self.announced.is_none();
        let before = self.announced.take().unwrap_or_default();
        for message in before
            .keys()
            .filter(|it| !routes.contains_key(*it))
            .filter_map(|it| messages::build_withdrawal(*it))
        {
            messages::write_message(&mut self.outbox, &message);
        }
        for (address, epoch) in &routes {
            if before.get(address) != Some(epoch) {
                self.send_route(*address, *epoch);
            }
        }
        if is_first {
            messages::write_message(&mut self.outbox, &messages::build_end_of_rib(self.peering));
        }
        self.announced = Some(routes);
    }

    /// Whether the router has routes that it would keep through a graceful restart.
    pub fn has_routes_to_keep(&self) -> bool {
        self.capabilities.graceful_restart
            && self
                .announced
                .as_ref()
                .is_some_and(|routes| !routes.is_empty())
    }

    /// Keeps the session up, and returns why it has failed.
    pub async fn serve(&mut self) -> Error {
        loop {
            match self.receive().await {
                Ok(Received::KeepAlive | Received::Update) => {}
                Ok(Received::RouteRefresh) => {
                    for (address, epoch) in self.announced.clone().unwrap_or_default() {
                        self.send_route(address, epoch);
                    }
                }
                Ok(Received::Open(_)) => return Error::OutOfOrder,
                Err(error) => return error,
            }
        }
    }

    /// With a NOTIFICATION the router drops the routes at once. Without one it keeps them for the
    /// restart time.
    pub async fn close(mut self, notification: Option<BgpNotificationMessage>) {
        if let Some(notification) = notification {
            messages::write_message(&mut self.outbox, &BgpMessage::Notification(notification));
        }
        let closing = async {
            self.stream.write_all(&self.outbox).await?;
            self.stream.shutdown().await?;
            // Closing a socket with unread data resets the connection, and the router might lose
            // the last messages.
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        drop(timeout(CLOSE_TIMEOUT, closing).await);
    }

    fn send_route(&mut self, address: IpAddr, epoch: u64) {
        if let Some(message) = messages::build_announcement(
            self.peering,
            self.capabilities,
            self.next_hop,
            address,
            epoch,
        ) {
            messages::write_message(&mut self.outbox, &message);
        }
    }

    fn send_keepalive(&mut self) {
        messages::write_message(&mut self.outbox, &BgpMessage::KeepAlive);
        self.next_keepalive = Some(Instant::now() + self.hold_time / 3);
    }

    /// Sends queued messages and KEEPALIVEs until the router's next message is complete.
    async fn receive(&mut self) -> Result<Received, Error> {
        loop {
            if let Some(received) = messages::take_message(&mut self.inbox)? {
                self.hold_deadline = Instant::now() + self.hold_time;
                return Ok(received);
            }
            let hold_ends = self.hold_deadline;
            let keepalive = self.next_keepalive;
            let (mut reader, mut writer) = self.stream.split();
            // The hold timer comes last, because messages that arrived while this thread was
            // descheduled still count.
            tokio::select! {
                biased;
                written = writer.write(&self.outbox), if !self.outbox.is_empty() => {
                    self.outbox.drain(..written?);
                }
                () = sleep_until(keepalive.unwrap_or(hold_ends)), if keepalive.is_some() => self.send_keepalive(),
                read = reader.read_buf(&mut self.inbox) => {
                    if read? == 0 {
                        return Err(Error::Closed);
                    }
                }
                () = sleep_until(hold_ends) => return Err(Error::HoldTimer),
            }
        }
    }
}
