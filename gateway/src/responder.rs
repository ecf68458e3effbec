//! Sends responses on the agents' streams. Those for idle agents wait in a backlog, so that
//! renewals overtake them.
//!
//! One turn of the coordinator can have an order for each of thousands of idle agents. Each order
//! wakes a task on the runtime of the connections, which runs its tasks in order. On a busy
//! machine, a renewal behind all of them would come after the timeout of its stream.

use std::collections::{HashMap, VecDeque};
use std::time::Instant;

use holdfast_api::{refused, v1};
use tonic::Status;

use crate::messages::StreamOutput;
use crate::streams::LeaderMessages;

/// The most idle agents that are served at a time.
const BATCH_MAX: usize = 64;

#[derive(Default)]
pub struct Responder {
    streams: HashMap<u64, Stream>,
    /// The streams with a queued request for a heartbeat, and its time. They go first, because it
    /// has a deadline.
    polls: VecDeque<(u64, Instant)>,
    /// The streams with other queued orders. A stream sends all of them in its turn.
    backlog: VecDeque<u64>,
}

struct Stream {
    responses: LeaderMessages,
    /// Whether the last grant has made the agent idle.
    is_idle: bool,
    /// Whether a heartbeat was requested since that grant.
    is_polled: bool,
    queued: Vec<v1::LeaderMessage>,
}

impl Responder {
    pub fn add_stream(&mut self, stream: u64, responses: LeaderMessages) {
        self.streams.insert(
            stream,
            Stream {
                responses,
                is_idle: false,
                is_polled: false,
                queued: Vec::new(),
            },
        );
    }

    pub fn has_stream(&self, stream: u64) -> bool {
        self.streams.contains_key(&stream)
    }

    /// Whether the agent is idle, and nothing waits for its next heartbeat.
    pub fn may_delay_heartbeat(&self, stream: u64) -> bool {
        self.streams
            .get(&stream)
            .is_some_and(|it| it.is_idle && !it.is_polled)
    }

    /// Ends a stream after its queued orders.
    pub fn close_stream(&mut self, stream: u64) {
        self.flush_stream(stream);
        self.streams.remove(&stream);
    }

    pub fn handle_output(&mut self, stream: u64, output: StreamOutput, now: Instant) {
        match output {
            StreamOutput::Welcome(welcome) => {
                self.send_response(stream, Ok(v1::LeaderMessage::from_welcome(welcome)));
            }
            StreamOutput::Order(order, extension) => {
                self.handle_order(stream, *order, *extension, now);
            }
            StreamOutput::Refuse(why) => {
                self.send_response(stream, Err(refused(&why)));
                self.close_stream(stream);
            }
            StreamOutput::Close => self.close_stream(stream),
            StreamOutput::Delegate { .. } | StreamOutput::RevokeDelegation => {}
        }
    }

    pub fn has_backlog(&self) -> bool {
        !self.polls.is_empty() || !self.backlog.is_empty()
    }

    /// The time since which the oldest request for a heartbeat has waited.
    pub fn oldest_poll(&self) -> Option<Instant> {
        self.polls.front().map(|(_, since)| *since)
    }

    /// Sends the orders of the idle agents that have waited longest.
    pub fn send_batch(&mut self) {
        for _ in 0..BATCH_MAX {
            let polled = self.polls.pop_front().map(|(stream, _)| stream);
            let Some(stream) = polled.or_else(|| self.backlog.pop_front()) else {
                return;
            };
            self.flush_stream(stream);
        }
    }

    fn handle_order(
        &mut self,
        id: u64,
        order: v1::NodeOrder,
        extension: v1::OrderExtension,
        now: Instant,
    ) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };

        let was_idle = stream.is_idle;
        let is_poll = order.report_now;
        if order.lease != 0 {
            stream.is_idle = order.idle_ms != 0;
            stream.is_polled = false;
        }
        stream.is_polled |= is_poll;
        stream
            .queued
            .push(v1::LeaderMessage::from_order(order, extension));

        // An agent learns that it is idle from a grant, and until then it expects quick answers.
        let can_wait =
            was_idle && stream.is_idle && stream.queued.len() < stream.responses.capacity();
        if !can_wait {
            self.flush_stream(id);
        } else if is_poll {
            self.polls.push_back((id, now));
        } else if stream.queued.len() == 1 {
            self.backlog.push_back(id);
        }
    }

    fn flush_stream(&mut self, stream: u64) {
        let queued = self
            .streams
            .get_mut(&stream)
            .map(|it| std::mem::take(&mut it.queued));
        for order in queued.unwrap_or_default() {
            self.send_response(stream, Ok(order));
        }
    }

    fn send_response(&mut self, stream: u64, response: Result<v1::LeaderMessage, Status>) {
        // An agent that misses an order has to start a new stream.
        if self
            .streams
            .get(&stream)
            .is_some_and(|open| open.responses.try_send(response.map(Box::new)).is_err())
        {
            self.streams.remove(&stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::{Receiver, channel};

    use super::*;

    type Agent = Receiver<Result<Box<v1::LeaderMessage>, Status>>;

    const CAPACITY: usize = 8;

    fn grant(number: u64, is_idle: bool) -> StreamOutput {
        let idle_ms = if is_idle { 10_000 } else { 0 };
        StreamOutput::Order(
            Box::new(v1::NodeOrder {
                number,
                lease: 1,
                idle_ms,
                ..Default::default()
            }),
            Box::default(),
        )
    }

    fn poll(number: u64) -> StreamOutput {
        StreamOutput::Order(
            Box::new(v1::NodeOrder {
                number,
                report_now: true,
                ..Default::default()
            }),
            Box::default(),
        )
    }

    /// The numbers of the orders that have arrived.
    fn receive(agent: &mut Agent) -> Vec<u64> {
        let messages = std::iter::from_fn(|| agent.try_recv().ok()?.ok());
        messages
            .filter_map(|message| Some(message.order?.number))
            .collect()
    }

    fn connect(responder: &mut Responder, stream: u64, is_idle: bool) -> Agent {
        let (responses, mut agent) = channel(CAPACITY);
        responder.add_stream(stream, responses);
        responder.handle_output(stream, grant(1, is_idle), Instant::now());
        assert_eq!(receive(&mut agent), [1], "the first grant never waits");
        agent
    }

    #[test]
    fn a_renewal_overtakes_a_roll_call() {
        let mut responder = Responder::default();
        let mut idle: Vec<_> = (0..1_000)
            .map(|stream| connect(&mut responder, stream, true))
            .collect();
        let mut watched = connect(&mut responder, 1_000, false);

        let now = Instant::now();
        for stream in 0..1_000 {
            responder.handle_output(stream, poll(2), now);
        }
        responder.handle_output(1_000, grant(2, false), now);
        assert_eq!(receive(&mut watched), [2]);
        assert!(idle.iter().all(Receiver::is_empty));
        assert_eq!(responder.oldest_poll(), Some(now));

        responder.send_batch();
        assert_eq!(idle.iter().position(Receiver::is_empty), Some(BATCH_MAX));

        while responder.has_backlog() {
            responder.send_batch();
        }
        assert!(idle.iter_mut().all(|agent| receive(agent) == [2]));
    }

    #[test]
    fn other_orders_delay_neither_a_poll_nor_the_loss_of_a_node() {
        let mut responder = Responder::default();
        let mut idle: Vec<_> = (0..1_000)
            .map(|stream| connect(&mut responder, stream, true))
            .collect();

        for stream in 0..1_000 {
            responder.handle_output(stream, grant(2, true), Instant::now());
        }
        assert_eq!(
            (responder.has_backlog(), responder.oldest_poll()),
            (true, None)
        );

        responder.handle_output(999, poll(3), Instant::now());
        responder.send_batch();
        assert_eq!(receive(&mut idle[999]), [2, 3]);
        assert_eq!(
            (responder.has_backlog(), responder.oldest_poll()),
            (true, None)
        );
    }

    #[test]
    fn queued_orders_precede_the_grant_that_ends_idleness_and_the_end_of_the_stream() {
        for (last, expected) in [(grant(3, false), &[2, 3][..]), (StreamOutput::Close, &[2])] {
            let mut responder = Responder::default();
            let mut agent = connect(&mut responder, 1, true);
            assert!(responder.may_delay_heartbeat(1));

            responder.handle_output(1, poll(2), Instant::now());
            assert!(!responder.may_delay_heartbeat(1));

            responder.handle_output(1, last, Instant::now());
            assert_eq!(receive(&mut agent), expected);
        }
    }

    #[test]
    fn the_stream_of_an_idle_agent_that_reads_nothing_ends() {
        let mut responder = Responder::default();
        let _agent = connect(&mut responder, 1, true);

        for number in 0..=CAPACITY as u64 {
            assert!(responder.has_stream(1));
            responder.handle_output(1, grant(2 + number, true), Instant::now());
        }
        assert!(!responder.has_stream(1));
    }
}
