//! The network of a simulation. Its links have a latency and a rate, and they can be cut.
//!
//! Connections behave as over TCP: they lose and reorder nothing. What is sent while a link is cut
//! arrives after the link is mended, if both ends still exist.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, oneshot};
use tonic::transport::server::Connected;

use crate::machine::Machine;

/// The bytes that a connection holds in one direction before its sender has to wait.
const WINDOW: usize = 256 << 10;
/// The most that a connection can have in flight through [`Filter::LargeMessages`].
/// HTTP/2's first window is just larger, and would hide the fault on a new connection.
const FILTERED_BYTES_MAX: usize = 63_000;

/// A link from one machine to another, in one direction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Link {
    /// Nothing arrives.
    pub cut: bool,
    /// The time from sending to arrival.
    pub latency: Duration,
    /// Bytes per second of each connection.
    pub rate: u64,
}

impl Default for Link {
    fn default() -> Link {
        Link {
            cut: false,
            latency: Duration::from_millis(1),
            rate: 1 << 30,
        }
    }
}

/// What a faulty device in front of one machine loses without a word.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Filter {
    /// The connections that others open to it.
    IncomingCalls,
    /// The connections that it opens.
    OutgoingCalls,
    /// Any connection on which it sends much at once, as behind a wrong MTU.
    LargeMessages,
}

/// The network between the machines.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    now: Duration,
    links: BTreeMap<(usize, usize), Link>,
    listeners: BTreeMap<usize, mpsc::UnboundedSender<io::Result<Stream>>>,
    pipes: Vec<Arc<Mutex<Pipe>>>,
    calls: Vec<Call>,
    filter: Option<(usize, Filter)>,
}

/// A connection that is being opened.
struct Call {
    from: usize,
    to: usize,
    machine: &'static Machine,
    due: Duration,
    answer: oneshot::Sender<io::Result<Stream>>,
}

/// One direction of a connection.
struct Pipe {
    /// The machine that has opened the connection.
    caller: usize,
    from: usize,
    to: usize,
    /// When it has carried all that was sent so far.
    busy: Duration,
    /// What is on its way, and when each part arrives.
    sent: VecDeque<(Duration, Part)>,
    arrived: VecDeque<u8>,
    unread: usize,
    ended: bool,
    reset: bool,
    /// Nothing that is sent arrives any more, and neither end gets an error.
    lost: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

enum Part {
    Bytes(Vec<u8>),
    End,
    Reset,
}

/// One end of a connection.
pub struct Stream {
    machine: &'static Machine,
    network: Network,
    incoming: Arc<Mutex<Pipe>>,
    outgoing: Arc<Mutex<Pipe>>,
}

fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

impl Network {
    /// Changes a link. This also applies to what is on its way already.
    pub fn set(&self, from: usize, to: usize, link: Link) {
        let mut guard = self.0.lock();
        let inner = &mut *guard;
        inner.links.insert((from, to), link);
        for pipe in &inner.pipes {
            let mut pipe = pipe.lock();
            if (pipe.from, pipe.to) == (from, to) {
                pipe.busy = inner.now;
                pipe.sent
                    .iter_mut()
                    .for_each(|(due, _)| *due = (*due).min(inner.now + link.latency));
            }
        }
    }

    /// Puts a filter in front of a machine, or removes it.
    pub fn set_filter(&self, filter: Option<(usize, Filter)>) {
        self.0.lock().filter = filter;
    }

    /// The state of a link.
    pub fn link(&self, from: usize, to: usize) -> Link {
        self.0
            .lock()
            .links
            .get(&(from, to))
            .copied()
            .unwrap_or_default()
    }

    /// Loses all connections between two machines without a word to either. This is what a firewall
    /// does that forgets them. New ones can be opened.
    pub fn lose_connections(&self, one: usize, other: usize) {
        for pipe in &self.0.lock().pipes {
            let mut pipe = pipe.lock();
            if [(one, other), (other, one)].contains(&(pipe.from, pipe.to)) {
                pipe.lost = true;
                pipe.sent.clear();
            }
        }
    }

    /// Accepts connections to a machine from now on. The machine knows none of its earlier
    /// connections, so it resets them.
    pub fn listen(&self, machine: usize) -> mpsc::UnboundedReceiver<io::Result<Stream>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut inner = self.0.lock();
        inner.listeners.insert(machine, sender);
        let now = inner.now;
        for pipe in &inner.pipes {
            let mut pipe = pipe.lock();
            if pipe.from == machine {
                pipe.send(now, Part::Reset);
            }
        }
        receiver
    }

    /// Connects to a machine. Waits while the link is cut.
    pub async fn connect(
        &self,
        from: usize,
        machine: &'static Machine,
        to: usize,
    ) -> io::Result<Stream> {
        let (answer, answered) = oneshot::channel();
        {
            let mut inner = self.0.lock();
            let due = inner.now + inner.link(from, to).latency + inner.link(to, from).latency;
            inner.calls.push(Call {
                from,
                to,
                machine,
                due,
                answer,
            });
        }
        answered.await.map_err(|_| reset())?
    }

    /// Turns a machine off. If `resets` is set, its kernel resets its connections. Otherwise the
    /// other ends hear nothing, as after a power cut.
    pub fn turn_off(&self, machine: usize, resets: bool) {
        let mut inner = self.0.lock();
        inner.listeners.remove(&machine);
        let now = inner.now;
        inner.calls.retain(|call| call.from != machine);
        for pipe in &inner.pipes {
            let mut pipe = pipe.lock();
            if pipe.to == machine {
                pipe.reset = true;
                pipe.sent.clear();
            } else if pipe.from == machine && resets {
                pipe.send(now, Part::Reset);
            }
        }
    }

    /// Moves the time on and delivers what has arrived by then.
    pub fn tick(&self, now: Duration, machines: &[&'static Machine]) {
        let mut guard = self.0.lock();
        let inner = &mut *guard;
        inner.now = now;
        let is_cut = |links: &BTreeMap<(usize, usize), Link>, from, to| {
            links.get(&(from, to)).is_some_and(|link: &Link| link.cut)
        };
        let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut inner.calls)
            .into_iter()
            .partition(|call| {
                let cut = is_cut(&inner.links, call.from, call.to)
                    || is_cut(&inner.links, call.to, call.from);
                call.due <= now && !cut
            });
        inner.calls = later;
        let mut answers = Vec::new();
        for call in due {
            let answer = inner.open(self, &call, machines[call.to]);
            answers.push((call.answer, answer));
        }
        inner
            .pipes
            .retain(|pipe| Arc::strong_count(pipe) > 1 || !pipe.lock().sent.is_empty());
        for pipe in &inner.pipes {
            let mut pipe = pipe.lock();
            if !is_cut(&inner.links, pipe.from, pipe.to) {
                pipe.deliver(now);
            }
        }
        drop(guard);
        for (caller, answer) in answers {
            // The caller may have given up.
            drop(caller.send(answer));
        }
    }
}

impl Inner {
    fn is_filtered(&self, pipe: &Pipe, length: usize) -> bool {
        match self.filter {
            Some((machine, Filter::IncomingCalls)) => pipe.to == machine && pipe.caller != machine,
            Some((machine, Filter::OutgoingCalls)) => pipe.caller == machine,
            Some((machine, Filter::LargeMessages)) => {
                pipe.from == machine && pipe.unread + length > FILTERED_BYTES_MAX
            }
            None => false,
        }
    }

    fn link(&self, from: usize, to: usize) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn open(
        &mut self,
        network: &Network,
        call: &Call,
        there: &'static Machine,
    ) -> io::Result<Stream> {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let listener = self
            .listeners
            .get(&call.to)
            .filter(|listener| !listener.is_closed() && !there.is_dead())
            .ok_or_else(refused)?;
        let pipe = |from, to| {
            Arc::new(Mutex::new(Pipe {
                from,
                to,
                caller: call.from,
                busy: Duration::ZERO,
                sent: VecDeque::new(),
                arrived: VecDeque::new(),
                unread: 0,
                ended: false,
                reset: false,
                lost: false,
                reader: None,
                writer: None,
            }))
        };
        let out = pipe(call.from, call.to);
        let back = pipe(call.to, call.from);
        let end = |machine, incoming: &Arc<_>, outgoing: &Arc<_>| Stream {
            machine,
            network: network.clone(),
            incoming: Arc::clone(incoming),
            outgoing: Arc::clone(outgoing),
        };
        assert!(
            listener.send(Ok(end(there, &out, &back))).is_ok(),
            "the listener was just open"
        );
        self.pipes.extend([out.clone(), back.clone()]);
        Ok(end(call.machine, &back, &out))
    }
}

impl Pipe {
    /// When something that is sent now arrives.
    fn due(&mut self, now: Duration, link: Link, bytes: usize) -> Duration {
        self.busy =
            self.busy.max(now) + Duration::from_nanos(bytes as u64 * 1_000_000_000 / link.rate);
        self.busy + link.latency
    }

    fn send(&mut self, due: Duration, part: Part) {
        if !self.lost {
            self.sent.push_back((due, part));
        }
    }

    fn deliver(&mut self, now: Duration) {
        while self.sent.front().is_some_and(|(due, _)| *due <= now) {
            match self.sent.pop_front().map(|(_, part)| part) {
                Some(Part::Bytes(bytes)) => self.arrived.extend(bytes),
                Some(Part::End) => self.ended = true,
                Some(Part::Reset) => self.reset = true,
                None => {}
            }
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
        if self.reset
            && let Some(writer) = self.writer.take()
        {
            writer.wake();
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut pipe = self.incoming.lock();
        let length = buf.remaining().min(pipe.arrived.len());
        if length > 0 {
            let bytes: Vec<u8> = pipe.arrived.drain(..length).collect();
            buf.put_slice(&bytes);
            pipe.unread -= length;
            if let Some(writer) = pipe.writer.take() {
                writer.wake();
            }
            return Poll::Ready(Ok(()));
        }
        if pipe.reset {
            return Poll::Ready(Err(reset()));
        }
        if pipe.ended {
            return Poll::Ready(Ok(()));
        }
        pipe.reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.machine.sends();
        if self.machine.is_dead() {
            // The simulation turns the machine off before anything waits for this.
            return Poll::Pending;
        }
        if self.incoming.lock().reset {
            return Poll::Ready(Err(reset()));
        }
        let inner = self.network.0.lock();
        let mut pipe = self.outgoing.lock();
        let length = bytes.len().min(WINDOW.saturating_sub(pipe.unread));
        if length == 0 {
            pipe.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        pipe.lost |= inner.is_filtered(&pipe, length);
        let link = inner.link(pipe.from, pipe.to);
        let due = pipe.due(inner.now, link, length);
        if !pipe.reset {
            pipe.unread += length;
            pipe.send(due, Part::Bytes(bytes[..length].to_vec()));
        }
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end();
        Poll::Ready(Ok(()))
    }
}

impl Stream {
    fn end(&self) {
        if self.machine.is_dead() {
            return;
        }
        let inner = self.network.0.lock();
        let mut pipe = self.outgoing.lock();
        let link = inner.link(pipe.from, pipe.to);
        let due = pipe.due(inner.now, link, 0);
        if !pipe.reset {
            pipe.send(due, Part::End);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.end();
    }
}

impl Connected for Stream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}
