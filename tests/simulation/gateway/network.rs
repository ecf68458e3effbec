//! The streams between agents and leaders. Like TCP, they keep their order, and deliver late after
//! a partition.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_gateway::Hello;
use holdfast_gateway::engine::StreamOutput;
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub enum Request {
    Hello(Hello),
    Heartbeat(Box<v1::NodeReport>, Box<v1::ReportExtension>),
    Close,
}

pub struct Stream {
    pub machine: usize,
    pub term: u64,
    pub is_open_at_agent: bool,
    pub requests: VecDeque<(Instant, Request)>,
    pub responses: VecDeque<(Instant, StreamOutput)>,
}

impl Stream {
    /// Loses what is on its way, and ends the stream at both ends.
    pub fn break_off(&mut self) {
        let first = self
            .requests
            .iter()
            .map(|(at, _)| *at)
            .chain(self.responses.iter().map(|(at, _)| *at))
            .min();
        if let Some(at) = first {
            self.requests.clear();
            self.responses = [(at, StreamOutput::Close)].into();
        }
    }
}

/// A message between agents. Unlike those of a stream, it may overtake another.
pub struct Datagram {
    pub to: String,
    pub message: v1::PeerMessage,
    pub arrival: Instant,
    pub is_from_minority: bool,
}

/// It also has the time and the random numbers.
pub struct Network {
    pub start: Instant,
    pub now: Instant,
    pub random: StdRng,
    pub streams: BTreeMap<u64, Stream>,
    pub datagrams: Vec<Datagram>,
    /// The term of the leader that the quorum follows, or will elect.
    pub term: u64,
    pub heartbeats: usize,
    pub routes_sent: usize,
    digest: DefaultHasher,
    is_traced: bool,
}

impl Network {
    pub fn new(seed: u64) -> Network {
        let start = Instant::now();
        Network {
            start,
            now: start,
            random: StdRng::seed_from_u64(seed),
            streams: BTreeMap::new(),
            datagrams: Vec::new(),
            term: 1,
            heartbeats: 0,
            routes_sent: 0,
            digest: DefaultHasher::new(),
            is_traced: std::env::var_os("HOLDFAST_TRACE").is_some(),
        }
    }

    /// A random time within so many milliseconds.
    pub fn draw_time(&mut self, millis: u64) -> Instant {
        self.now + Duration::from_millis(self.random.random_range(0..=millis))
    }

    /// When something arrives that is sent now.
    pub fn draw_arrival(&mut self) -> Instant {
        if self.random.random_ratio(1, 4) {
            self.draw_time(40)
        } else {
            self.now
        }
    }

    pub fn wall_clock(&self) -> u64 {
        1_800_000_000_000
            + u64::try_from((self.now - self.start).as_millis()).expect("it is minutes")
    }

    pub fn open_stream(&mut self, machine: usize, term: u64, hello: Hello) {
        let id = self.random.random();
        let requests = [(self.draw_arrival(), Request::Hello(hello))].into();
        self.streams.insert(
            id,
            Stream {
                machine,
                term,
                is_open_at_agent: true,
                requests,
                responses: VecDeque::new(),
            },
        );
    }

    pub fn send_request(&mut self, id: u64, request: Request) {
        if let Request::Heartbeat(report, extension) = &request {
            self.heartbeats += 1;
            self.record_message(id, &**report, &**extension);
        }
        let arrival = self.draw_arrival();
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_open_at_agent &= !matches!(request, Request::Close);
            stream.requests.push_back((arrival, request));
        }
    }

    pub fn send_response(&mut self, id: u64, response: StreamOutput) {
        if let StreamOutput::Order(order, extension) = &response {
            self.routes_sent += order.routes.len();
            self.record_message(id, &**order, &**extension);
        }
        let arrival = self.draw_arrival();
        self.streams
            .entry(id)
            .and_modify(|it| it.responses.push_back((arrival, response)));
    }

    fn record_message(
        &mut self,
        id: u64,
        message: &(impl Message + Debug),
        extension: &(impl Message + Debug),
    ) {
        (self.now - self.start, id, message.encode_to_vec()).hash(&mut self.digest);
        extension.encode_to_vec().hash(&mut self.digest);
        self.trace(&(
            self.streams.get(&id).map(|it| it.machine),
            message,
            extension,
        ));
    }

    pub fn trace(&self, what: &dyn Debug) {
        if self.is_traced {
            println!("{:.3?} {what:?}", self.now - self.start);
        }
    }

    /// The digest of every heartbeat and order so far, with its time.
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }
}

/// Takes the first item of a queue, if it has arrived.
pub fn pop_due<T>(queue: &mut VecDeque<(Instant, T)>, now: Instant) -> Option<T> {
    queue
        .pop_front_if(|(due, _)| *due <= now)
        .map(|(_, item)| item)
}
