//! Probes the LAN for the IPs of the Egress `main` every 5 ms, and records which hosts use any
//! egress IP.

use std::io::IoSliceMut;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant, SystemTime};

use nix::sys::socket::{
    self, AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockProtocol, SockType, sockopt,
};
use nix::sys::time::TimeSpec;

use super::frame::{Content, Frame, build_router_chatter, question};
use super::host::{MAIN, is_of_pools, mac};
use super::ticker::Ticker;
use super::wait::{as_soon_as, until};

/// It listens at the router's port with one socket, so the frames are in the order of their
/// arrival.
pub struct Observer(Ticker<State>);

struct State {
    socket: OwnedFd,
    questions: [Vec<u8>; 2],
    pause: Duration,
    rounds: u64,
    frames: Vec<Frame>,
}

impl Observer {
    pub const PAUSE: Duration = Duration::from_millis(5);

    pub fn start() -> Observer {
        let mut lan = nix::ifaddrs::getifaddrs()
            .expect("Linux lists them")
            .filter(|it| it.interface_name == "lan");
        let lan = lan
            .find_map(|it| it.address?.as_link_addr().copied())
            .expect("the LAN exists");
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket::socket(
            AddressFamily::Packet,
            SockType::Raw,
            flags,
            SockProtocol::EthAll,
        )
        .expect("root");
        // The address names no protocol, so the socket keeps its own.
        socket::bind(socket.as_raw_fd(), &lan).expect("binds");
        // This holds the frames of seconds, in case the thread does not get to run.
        socket::setsockopt(&socket, sockopt::RcvBufForce, &(64 << 20)).expect("root may set it");
        socket::setsockopt(&socket, sockopt::ReceiveTimestampns, &true).expect("Linux has it");
        let questions = MAIN.map(question);
        let state = State {
            socket,
            questions,
            pause: Observer::PAUSE,
            rounds: 0,
            frames: Vec::new(),
        };
        Observer(Ticker::start(state, State::round))
    }

    pub fn ask_every(&self, pause: Duration) {
        self.0.state().pause = pause;
    }

    /// Waits until it has asked this many more times, and returns the frames of that time.
    pub fn watch(&self, rounds: u64) -> Vec<Frame> {
        let began = SystemTime::now();
        let last = self.0.state().rounds + rounds;
        as_soon_as("the observer asks", || self.0.state().rounds >= last);
        self.since(began)
    }

    /// Goes on asking for a time in which something must not happen.
    pub fn watch_for(&self, length: Duration) {
        let began = Instant::now();
        while began.elapsed() < length {
            let last = self.0.state().rounds + 10;
            as_soon_as("the observer asks", || self.0.state().rounds >= last);
        }
    }

    /// Returns the frames that have left for the partner without an egress IP, and forgets them.
    pub fn take_leaks(&self) -> Vec<Frame> {
        let mut state = self.0.state();
        state.receive();
        let (others, leaks) = state.frames.iter().partition(|it| is_of_pools(it.source));
        state.frames = others;
        leaks
    }

    /// The frames that have arrived after a moment.
    pub fn since(&self, moment: SystemTime) -> Vec<Frame> {
        let mut state = self.0.state();
        state.receive();
        state
            .frames
            .iter()
            .filter(|it| it.at > moment)
            .copied()
            .collect()
    }

    /// Waits until other Nodes send UDP from both IPs of `main`, which this Node has used after a
    /// moment. Returns the longer of the two gaps since its last frame.
    #[track_caller]
    pub fn expect_gap(&self, node: u8, since: SystemTime) -> Duration {
        let gaps = || {
            let frames = self.since(since);
            MAIN.map(|address| {
                let of_address = || frames.iter().filter(move |it| it.source == address);
                let first =
                    of_address().find(|it| it.mac != mac(node) && it.content == Content::Udp)?;
                let last = of_address().rfind(|it| it.mac == mac(node) && it.at < first.at)?;
                first.at.duration_since(last.at).ok()
            })
        };
        let gaps = until("packets leave by the next Node", gaps, |all| {
            all.iter().all(Option::is_some)
        });
        gaps.into_iter().flatten().max().unwrap_or_default()
    }

    /// Returns all frames so far, and forgets them.
    pub fn take(&self) -> Vec<Frame> {
        let mut state = self.0.state();
        state.receive();
        std::mem::take(&mut state.frames)
    }
}

impl State {
    fn round(&mut self) -> Duration {
        let is_sent = |frame: &Vec<u8>| {
            socket::send(self.socket.as_raw_fd(), frame, MsgFlags::empty()).is_ok()
        };
        let has_asked = self.questions.iter().all(is_sent);
        if self.rounds.is_multiple_of(100) {
            for frame in &build_router_chatter() {
                is_sent(frame);
            }
        }
        self.rounds += u64::from(has_asked);
        self.receive();
        self.pause
    }

    fn receive(&mut self) {
        let socket = self.socket.as_raw_fd();
        let mut control = nix::cmsg_space!(TimeSpec);
        loop {
            let mut head = [0; Frame::HEAD];
            let mut parts = [IoSliceMut::new(&mut head)];
            let got = socket::recvmsg::<()>(
                socket,
                &mut parts,
                Some(control.as_mut_slice()),
                MsgFlags::empty(),
            );
            let Ok(message) = got else { return };
            let Some(ControlMessageOwned::ScmTimestampns(at)) =
                message.cmsgs().expect("there is room").next()
            else {
                panic!("a frame has no timestamp");
            };
            self.frames.extend(Frame::read(
                &head,
                SystemTime::UNIX_EPOCH + Duration::from(at),
            ));
        }
    }
}
