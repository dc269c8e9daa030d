//! The streams of a link and their flow control, without I/O.
//!
//! Each direction of a stream has its own window, so a reader that stalls blocks only its own
//! stream. A window grows as its data is read, within its tenant's share.

use super::buffers::Charge;
use super::frame::{self, Content, Control, Frame, WINDOW_INITIAL};
use super::outcome::Failure;
use crate::framing::{self, invalid};
use ahash::AHashMap;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request, Response};
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};

/// The streams that a client opens at a time. A server accepts twice as many, because its side of
/// a stream may end later.
pub(super) const STREAMS_MAX: usize = 1024;
/// The largest window of a stream.
pub(super) const WINDOW_MAX: usize = 1 << 20;
/// Unwritten bytes at which the link fails. Only the replies to a peer that sends without reading
/// can reach this.
const OUTPUT_BYTES_MAX: usize = 8 << 20;

/// The client opens the link and its streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// No new streams; the link closes after the last one.
    Draining,
    Closed,
}

/// A stream or its link has ended early.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the exchange with the other node was interrupted")]
pub(super) struct Interrupted;

/// A request that the server has opened a stream for.
pub(super) type Accepted = (SocketAddr, Request<Content>);

/// What a body's reader gets next.
pub(super) enum Received {
    Data(Bytes),
    /// The end, with the trailers if there are any.
    End(Option<Box<HeaderMap>>),
}

#[derive(Default)]
struct Stream {
    inbound: Option<Inbound>,
    outbound: Option<Outbound>,
}

/// The receiving direction of a stream, while it has a reader.
#[derive(Default)]
struct Inbound {
    /// The client has not received the response's head.
    awaits_head: bool,
    head: Option<Result<Response<Content>, Failure>>,
    /// Copied together, so that small frames cost no more than their bytes.
    data: BytesMut,
    end: Option<Result<Option<Box<HeaderMap>>, Interrupted>>,
    /// By how much the window exceeds [`WINDOW_INITIAL`].
    growth: usize,
    /// Bytes that were read and have not been credited.
    consumed: usize,
    charge: Option<Charge>,
    reader: Option<Waker>,
}

/// The sending direction of a stream, while it has a writer.
#[derive(Default)]
struct Outbound {
    credit: usize,
    /// Nothing more is to be sent.
    is_done: bool,
    writer: Option<Waker>,
}

/// Tasks to wake once the state is unlocked. The first needs no allocation.
#[derive(Default)]
pub(super) struct Wakeups(Option<Waker>, Vec<Waker>);

impl Wakeups {
    pub(super) fn add(&mut self, slot: &mut Option<Waker>) {
        match self.0 {
            None => self.0 = slot.take(),
            Some(_) => self.1.extend(slot.take()),
        }
    }

    pub(super) fn wake(self) {
        self.0.into_iter().chain(self.1).for_each(Waker::wake);
    }
}

/// One side of a link.
pub(super) struct State {
    role: Role,
    phase: Phase,
    streams: AHashMap<u32, Stream>,
    /// The ID of the newest stream. IDs increase, and are not reused.
    last_id: u32,
    /// Encoded frames to write.
    pub(super) output: BytesMut,
    pub(super) wakeups: Wakeups,
}

impl Inbound {
    fn push(&mut self, data: &[u8]) -> io::Result<()> {
        if self.consumed + self.data.len() + data.len() > WINDOW_INITIAL + self.growth {
            return Err(invalid("it exceeds the flow control window"));
        }
        self.data.extend_from_slice(data);
        Ok(())
    }

    /// Counts the unread bytes. Returns false if they exceed the tenant's share, which interrupts the body.
    fn count_unread(&mut self) -> bool {
        let has_room = self
            .charge
            .as_mut()
            .is_none_or(|charge| charge.set_unread(self.data.len()));
        if !has_room {
            (self.data, self.charge, self.end) = (BytesMut::new(), None, Some(Err(Interrupted)));
        }
        has_room
    }

    /// Takes over the content of a head, unless that is the complete body.
    fn begin(&mut self, content: &mut Content) -> io::Result<()> {
        if content.is_complete {
            self.end = Some(Ok(None));
            return Ok(());
        }
        self.push(&std::mem::take(&mut content.data))
    }

    fn receive(&mut self, frame: Frame) -> io::Result<()> {
        if self.end.is_some() {
            return Ok(());
        }
        match (frame, std::mem::take(&mut self.awaits_head)) {
            (Frame::Response(mut response), true) => {
                self.begin(response.body_mut())?;
                self.head = Some(Ok(response));
            }
            (Frame::Failure(failure), true) => self.head = Some(Err(failure)),
            (Frame::Data(data), false) => self.push(&data)?,
            (Frame::End(trailers), false) => {
                self.end = Some(Ok((!trailers.is_empty()).then(|| Box::new(trailers))));
            }
            (Frame::Control(Control::Reset) | Frame::Malformed { .. }, _) => {
                self.end = Some(Err(Interrupted))
            }
            _ => return Err(invalid("it is out of order")),
        }
        Ok(())
    }
}

impl Outbound {
    /// `sent` is the data that shares the head's frame.
    fn new(sent: usize) -> Self {
        Self {
            credit: WINDOW_INITIAL.saturating_sub(sent),
            ..Self::default()
        }
    }
}

impl State {
    pub(super) fn new(role: Role) -> Self {
        Self {
            role,
            phase: Phase::Open,
            streams: AHashMap::new(),
            last_id: 0,
            output: BytesMut::new(),
            wakeups: Wakeups::default(),
        }
    }

    /// Whether it takes new streams.
    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Whether the connection is no longer needed, once the output is written.
    pub(super) fn is_finished(&self) -> bool {
        !self.is_open() && self.streams.is_empty()
    }

    pub(super) fn stream_count(&self) -> usize {
        self.streams.len()
    }

    /// The newest stream's ID if there are no streams. A client's link is idle while it stays the same.
    pub(super) fn idle_mark(&self) -> Option<u32> {
        (self.role == Role::Client && self.streams.is_empty()).then_some(self.last_id)
    }

    pub(super) fn control(&mut self, id: u32, control: Control) {
        if self.phase != Phase::Closed {
            frame::put_control(&mut self.output, id, control);
        }
    }

    fn append(&mut self, id: u32, frame: &mut [u8]) {
        framing::set_id(frame, id);
        self.output.extend_from_slice(frame);
    }

    /// Opens a stream with an encoded request; `None` if the link is full or closing.
    pub(super) fn open(&mut self, request: &mut [u8], content: &Content) -> Option<u32> {
        if self.last_id == u32::MAX {
            self.drain();
        }
        if !self.is_open() || self.streams.len() >= STREAMS_MAX {
            return None;
        }
        self.last_id += 1;
        let stream = Stream {
            inbound: Some(Inbound {
                awaits_head: true,
                ..Inbound::default()
            }),
            outbound: (!content.is_complete).then(|| Outbound::new(content.data.len())),
        };
        self.streams.insert(self.last_id, stream);
        self.append(self.last_id, request);
        Some(self.last_id)
    }

    /// Counts what a stream receives.
    pub(super) fn charge(&mut self, id: u32, charge: Charge) {
        if let Some(inbound) = self.inbound(id) {
            inbound.charge = Some(charge);
            if !inbound.count_unread() {
                self.control(id, Control::Stop);
            }
        }
    }

    /// Takes no new streams.
    pub(super) fn drain(&mut self) {
        if self.is_open() {
            self.phase = Phase::Draining;
            if self.role == Role::Server {
                self.control(self.last_id, Control::GoAway);
            }
        }
    }

    /// Interrupts all streams. What they have received stays readable.
    pub(super) fn close(&mut self) {
        self.phase = Phase::Closed;
        self.output = BytesMut::new();
        for stream in self.streams.values_mut() {
            if let Some(inbound) = &mut stream.inbound {
                inbound.end.get_or_insert(Err(Interrupted));
                self.wakeups.add(&mut inbound.reader);
            }
            if let Some(outbound) = &mut stream.outbound {
                outbound.is_done = true;
                self.wakeups.add(&mut outbound.writer);
            }
        }
    }

    /// Handles a frame of the peer. The caller must release the sending direction of an accepted
    /// request, and its receiving direction unless its content is complete.
    ///
    /// # Errors
    /// The peer has broken the protocol.
    pub(super) fn receive(&mut self, id: u32, frame: Frame) -> io::Result<Option<Accepted>> {
        if self.output.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::other("the other node does not read"));
        }
        match frame {
            Frame::Request(to, request) => return self.accept(id, Some((to, request))),
            Frame::Malformed { is_request: true } => return self.accept(id, None),
            Frame::Control(Control::Ping) => {}
            Frame::Control(Control::GoAway) => self.go_away(id),
            Frame::Control(control @ (Control::Credit(_) | Control::Stop)) => {
                let stream = self.streams.get_mut(&id);
                if let Some(outbound) = stream.and_then(|stream| stream.outbound.as_mut()) {
                    match control {
                        Control::Credit(bytes) => {
                            outbound.credit = outbound.credit.saturating_add(bytes as usize)
                        }
                        _ => outbound.is_done = true,
                    }
                    self.wakeups.add(&mut outbound.writer);
                }
            }
            frame => {
                // Frames that were in flight when their reader left are dropped.
                let stream = self.streams.get_mut(&id);
                if let Some(inbound) = stream.and_then(|stream| stream.inbound.as_mut()) {
                    let is_malformed = matches!(frame, Frame::Malformed { .. });
                    inbound.receive(frame)?;
                    self.wakeups.add(&mut inbound.reader);
                    if !inbound.count_unread() || is_malformed {
                        self.control(id, Control::Stop);
                    }
                }
            }
        }
        Ok(None)
    }

    fn accept(&mut self, id: u32, request: Option<Accepted>) -> io::Result<Option<Accepted>> {
        if self.role != Role::Server || id <= self.last_id {
            return Err(invalid("it is out of order"));
        }
        if !self.is_open() {
            // `GoAway` has refused it.
            return Ok(None);
        }
        self.last_id = id;
        let failure = match request {
            None => Failure::Failed("its node cannot parse the request".into()),
            Some(_) if self.streams.len() >= 2 * STREAMS_MAX => Failure::Refused,
            Some((to, mut request)) => {
                let mut stream = Stream {
                    inbound: None,
                    outbound: Some(Outbound::new(0)),
                };
                if !request.body().is_complete {
                    stream
                        .inbound
                        .insert(Inbound::default())
                        .begin(request.body_mut())?;
                }
                self.streams.insert(id, stream);
                return Ok(Some((to, request)));
            }
        };
        self.append(id, &mut frame::failure(&failure));
        Ok(None)
    }

    fn go_away(&mut self, last_accepted: u32) {
        self.drain();
        let ignored = self
            .streams
            .iter_mut()
            .filter(|(id, _)| **id > last_accepted);
        for inbound in ignored.filter_map(|(_, stream)| stream.inbound.as_mut()) {
            if std::mem::take(&mut inbound.awaits_head) {
                inbound.head = Some(Err(Failure::Refused));
                self.wakeups.add(&mut inbound.reader);
            }
        }
    }

    fn inbound(&mut self, id: u32) -> Option<&mut Inbound> {
        self.streams.get_mut(&id)?.inbound.as_mut()
    }

    /// The sending direction, while it may send.
    fn outbound(&mut self, id: u32) -> Result<&mut Outbound, Interrupted> {
        let stream = self.streams.get_mut(&id);
        let outbound = stream.and_then(|stream| stream.outbound.as_mut());
        outbound
            .filter(|outbound| !outbound.is_done)
            .ok_or(Interrupted)
    }

    pub(super) fn poll_head(
        &mut self,
        id: u32,
        cx: &Context<'_>,
    ) -> Poll<Result<Response<Content>, Failure>> {
        if let Some(inbound) = self.inbound(id) {
            if let Some(head) = inbound.head.take() {
                return Poll::Ready(head);
            }
            if inbound.end.is_none() {
                inbound.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(Err(Failure::Broken(Interrupted.to_string())))
    }

    /// Reads from a body, and grants credit once half of the window has been read.
    pub(super) fn poll_read(
        &mut self,
        id: u32,
        cx: &Context<'_>,
    ) -> Poll<Result<Received, Interrupted>> {
        let inbound = self.inbound(id).ok_or(Interrupted)?;
        if inbound.data.is_empty() {
            return match &mut inbound.end {
                Some(Ok(trailers)) => Poll::Ready(Ok(Received::End(trailers.take()))),
                Some(Err(interrupted)) => Poll::Ready(Err(*interrupted)),
                None => {
                    inbound.reader = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
        }
        let data = inbound
            .data
            .split_to(inbound.data.len().min(WINDOW_INITIAL));
        if inbound.data.is_empty() {
            // An idle stream keeps no buffer.
            inbound.data = BytesMut::new();
        }
        inbound.count_unread();
        inbound.consumed += data.len();
        let window = WINDOW_INITIAL + inbound.growth;
        if inbound.end.is_none() && inbound.consumed >= window / 2 {
            let more = inbound.charge.as_mut().map_or(0, |charge| {
                charge.grow_window(window.min(WINDOW_MAX - window))
            });
            let credit = std::mem::take(&mut inbound.consumed) + more;
            inbound.growth += more;
            // At most twice `WINDOW_MAX`.
            self.control(id, Control::Credit(credit as u32));
        }
        Poll::Ready(Ok(Received::Data(data.freeze())))
    }

    /// The bytes that may be sent, at least one.
    pub(super) fn poll_credit(
        &mut self,
        id: u32,
        cx: &Context<'_>,
    ) -> Poll<Result<usize, Interrupted>> {
        let outbound = self.outbound(id)?;
        if outbound.credit > 0 {
            return Poll::Ready(Ok(outbound.credit));
        }
        outbound.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Ready when the peer reads no more.
    pub(super) fn poll_stopped(&mut self, id: u32, cx: &Context<'_>) -> Poll<()> {
        match self.outbound(id) {
            Ok(outbound) => {
                outbound.writer = Some(cx.waker().clone());
                Poll::Pending
            }
            Err(Interrupted) => Poll::Ready(()),
        }
    }

    /// Sends data for which there was credit.
    pub(super) fn send_data(&mut self, id: u32, data: &[u8]) -> Result<(), Interrupted> {
        let outbound = self.outbound(id)?;
        outbound.credit = outbound.credit.saturating_sub(data.len());
        frame::put_data(&mut self.output, id, data);
        Ok(())
    }

    /// Sends an encoded frame that contains `data_bytes` of the body.
    pub(super) fn send(
        &mut self,
        id: u32,
        frame: &mut [u8],
        data_bytes: usize,
        is_last: bool,
    ) -> Result<(), Interrupted> {
        let outbound = self.outbound(id)?;
        outbound.credit = outbound.credit.saturating_sub(data_bytes);
        outbound.is_done = is_last;
        self.append(id, frame);
        Ok(())
    }

    /// The reader has left. A client that leaves before the response's end cancels the request.
    pub(super) fn release_inbound(&mut self, id: u32) {
        let stream = self.streams.get_mut(&id);
        let Some(inbound) = stream.and_then(|stream| stream.inbound.take()) else {
            return;
        };
        if inbound.end.is_none() {
            self.control(id, Control::Stop);
        }
        if self.role == Role::Client && !matches!(inbound.end, Some(Ok(_))) {
            self.reset(id);
        }
        self.remove_if_unused(id);
    }

    /// The writer has left. An incomplete message is reset.
    pub(super) fn release_outbound(&mut self, id: u32) {
        self.reset(id);
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.outbound = None;
        }
        self.remove_if_unused(id);
    }

    fn reset(&mut self, id: u32) {
        if let Ok(outbound) = self.outbound(id) {
            outbound.is_done = true;
            let mut writer = outbound.writer.take();
            self.wakeups.add(&mut writer);
            self.control(id, Control::Reset);
        }
    }

    fn remove_if_unused(&mut self, id: u32) {
        let is_unused = |stream: &Stream| stream.inbound.is_none() && stream.outbound.is_none();
        if self.streams.get(&id).is_some_and(is_unused) {
            self.streams.remove(&id);
        }
    }
}
