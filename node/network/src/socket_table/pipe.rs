//! One direction of a connection: a bounded queue of bytes between one writer and one reader.

use super::budget::Budget;
use super::exchange::{Exchange, Side};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The buffer of one direction; the writer waits when it is full. It is large enough to keep the
/// reader busy until the writer runs again.
pub const PIPE_BYTES_MAX: usize = 64 << 10;
/// The buffer that a direction always gets, even if its pod has used up [`super::POD_BYTES_MAX`],
/// so that every connection makes progress.
const PIPE_BYTES_LEAST: usize = 4 << 10;
/// Writes of at least this size are kept without copying. Smaller ones are concatenated, so that
/// single-byte writes have no overhead in memory.
const WHOLE_BYTES: usize = 2 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The writer finished normally.
    Finished,
    /// The connection was reset.
    Broken,
}

#[derive(Default)]
struct State {
    whole: VecDeque<Bytes>,
    /// What comes after `whole`.
    tail: BytesMut,
    /// Bytes in both.
    held: usize,
    /// Flow control credit that another node has not used yet.
    promised: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
    end: Option<End>,
    /// The reader has stopped.
    unread: bool,
    /// Those that returned data.
    reads: u64,
    /// With the side of the writer.
    exchange: Option<(Arc<Exchange>, Side)>,
}

/// One direction of a connection. Its bytes are counted to one pod's budget.
pub(crate) struct Pipe {
    state: Mutex<State>,
    budget: Arc<Budget>,
}

impl Pipe {
    pub(crate) fn new(budget: Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            budget,
        })
    }

    pub(super) fn report_to(&self, exchange: Arc<Exchange>, writer: Side) {
        let mut state = self.state.lock();
        state.exchange = Some((exchange, writer));
        if state.end.is_some() {
            state.close_exchange();
        }
    }

    /// The number of reads that returned data.
    pub(crate) fn reads(&self) -> u64 {
        self.state.lock().reads
    }

    /// Appends bytes without checking the limit; the writer calls [`Pipe::room`] first.
    ///
    /// # Errors
    /// `BrokenPipe` if the reader has stopped or the direction has ended.
    pub(crate) fn write(&self, bytes: Bytes) -> io::Result<()> {
        let mut state = self.state.lock();
        state.writable()?;
        self.budget.take(bytes.len());
        state.push(bytes);
        let reader = state.reader.take();
        drop(state);
        wake(reader);
        Ok(())
    }

    /// Bytes that may be written now.
    ///
    /// # Errors
    /// As [`Pipe::write`].
    pub(crate) fn room(&self) -> io::Result<usize> {
        let state = self.state.lock();
        state.writable()?;
        Ok(self.room_of(&state))
    }

    /// Ready when there is enough room for a write, or the pipe is closed.
    pub(crate) fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.writable().is_err() || self.is_roomy(&state) {
            return Poll::Ready(());
        }
        register(&mut state.writer, cx);
        Poll::Pending
    }

    /// Ready when the reader has stopped.
    pub(crate) fn poll_stopped(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.unread {
            return Poll::Ready(());
        }
        register(&mut state.writer, cx);
        Poll::Pending
    }

    /// Grants credit to another node, once there is enough to justify a frame. `None` if the pipe
    /// is closed.
    pub(crate) fn poll_promise(&self, cx: &Context<'_>) -> Poll<Option<usize>> {
        let mut state = self.state.lock();
        if state.writable().is_err() {
            return Poll::Ready(None);
        }
        if !self.is_roomy(&state) {
            register(&mut state.writer, cx);
            return Poll::Pending;
        }
        let room = self.room_of(&state);
        state.promised += room;
        self.budget.take(room);
        Poll::Ready(Some(room))
    }

    /// Appends data from another node. Returns `false` if it exceeds the node's credit.
    pub(crate) fn arrive(&self, bytes: Bytes) -> bool {
        let mut state = self.state.lock();
        let Some(left) = state.promised.checked_sub(bytes.len()) else {
            return false;
        };
        state.promised = left;
        if state.writable().is_err() {
            self.budget.give_back(bytes.len());
            return true;
        }
        state.push(bytes);
        let reader = state.reader.take();
        drop(state);
        wake(reader);
        true
    }

    /// Ends the direction normally.
    pub(crate) fn finish(&self) {
        self.end(End::Finished);
    }

    /// Ends the direction with a reset.
    pub(crate) fn break_off(&self) {
        self.end(End::Broken);
    }

    fn end(&self, end: End) {
        let mut state = self.state.lock();
        state.end.get_or_insert(end);
        state.close_exchange();
        let wakers = (state.reader.take(), state.writer.take());
        drop(state);
        wake(wakers.0);
        wake(wakers.1);
    }

    /// Reads at most `max` bytes. The result is empty if none are available, and `None` at the end
    /// of the stream.
    ///
    /// # Errors
    /// `ConnectionReset` after a reset, once the earlier data has been read.
    pub(crate) fn read(&self, max: usize) -> io::Result<Option<Bytes>> {
        let mut state = self.state.lock();
        if state.held > 0 && max > 0 {
            let bytes = state.pull(max);
            self.budget.give_back(bytes.len());
            let writer = match self.is_roomy(&state) {
                true => state.writer.take(),
                false => None,
            };
            drop(state);
            wake(writer);
            return Ok(Some(bytes));
        }
        match state.end {
            _ if state.held > 0 => Ok(Some(Bytes::new())),
            None if !state.unread => Ok(Some(Bytes::new())),
            None | Some(End::Finished) => Ok(None),
            Some(End::Broken) => Err(io::Error::new(
                ErrorKind::ConnectionReset,
                "the peer reset the connection",
            )),
        }
    }

    /// Ready when [`Pipe::read`] has data, the end of the stream, or an error.
    pub(crate) fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.held > 0 || state.end.is_some() || state.unread {
            return Poll::Ready(());
        }
        register(&mut state.reader, cx);
        Poll::Pending
    }

    /// Stops reading: discards the buffer and notifies the writer.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.unread = true;
        state.close_exchange();
        state.whole = VecDeque::new();
        state.tail = BytesMut::new();
        self.budget.give_back(std::mem::take(&mut state.held));
        let wakers = (state.reader.take(), state.writer.take());
        drop(state);
        wake(wakers.0);
        wake(wakers.1);
    }

    /// Whether the reader stopped before the writer finished.
    pub(crate) fn is_abandoned(&self) -> bool {
        let state = self.state.lock();
        state.unread && state.end.is_none()
    }

    fn most(&self) -> usize {
        match self.budget.is_used_up() {
            true => PIPE_BYTES_LEAST,
            false => PIPE_BYTES_MAX,
        }
    }

    fn room_of(&self, state: &State) -> usize {
        self.most().saturating_sub(state.held + state.promised)
    }

    /// Whether a quarter of the buffer is free. Waking the writer for every byte would be
    /// inefficient.
    fn is_roomy(&self, state: &State) -> bool {
        self.room_of(state) >= self.most() / 4
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        self.budget.give_back(state.held + state.promised);
    }
}

impl State {
    fn writable(&self) -> io::Result<()> {
        match self.unread || self.end.is_some() {
            true => Err(io::Error::new(
                ErrorKind::BrokenPipe,
                "the peer has stopped reading",
            )),
            false => Ok(()),
        }
    }

    /// A client that has stopped writing may still wait.
    fn close_exchange(&self) {
        if let Some((exchange, Side::Server)) = &self.exchange {
            exchange.close();
        }
    }

    fn push(&mut self, bytes: Bytes) {
        if let Some((exchange, writer)) = &self.exchange {
            exchange.write(*writer, &bytes);
        }
        self.held += bytes.len();
        if bytes.len() < WHOLE_BYTES {
            self.tail.extend_from_slice(&bytes);
            return;
        }
        if !self.tail.is_empty() {
            let before = std::mem::take(&mut self.tail).freeze();
            self.whole.push_back(before);
        }
        self.whole.push_back(bytes);
    }

    fn pull(&mut self, max: usize) -> Bytes {
        let bytes = match self.whole.front_mut() {
            Some(front) if front.len() > max => front.split_to(max),
            Some(_) => self.whole.pop_front().unwrap_or_default(),
            None if self.tail.len() > max => self.tail.split_to(max).freeze(),
            None => std::mem::take(&mut self.tail).freeze(),
        };
        if self.whole.is_empty() {
            // Free the allocation, so that an idle connection holds no memory.
            self.whole = VecDeque::new();
        }
        self.held -= bytes.len();
        self.reads += 1;
        bytes
    }
}

fn register(slot: &mut Option<Waker>, cx: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *slot = Some(cx.waker().clone()),
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::super::budget::POD_BYTES_MAX;
    use super::*;

    fn cx() -> Context<'static> {
        Context::from_waker(Waker::noop())
    }

    fn text(pipe: &Pipe, max: usize) -> String {
        match pipe.read(max) {
            Ok(Some(bytes)) => String::from_utf8_lossy(&bytes).into_owned(),
            Ok(None) => "end".into(),
            Err(error) => format!("{:?}", error.kind()),
        }
    }

    #[test]
    fn bytes_come_out_as_they_went_in_and_then_the_end() {
        let budget = Arc::new(Budget::default());
        let pipe = Pipe::new(budget.clone());
        assert_eq!(text(&pipe, 9), "");
        assert!(pipe.poll_readable(&cx()).is_pending());
        pipe.write(Bytes::from_static(b"ab")).unwrap();
        pipe.write(Bytes::from_static(b"cd")).unwrap();
        pipe.write(Bytes::from(vec![b'x'; WHOLE_BYTES])).unwrap();
        pipe.write(Bytes::from_static(b"ef")).unwrap();
        assert!(pipe.poll_readable(&cx()).is_ready());
        assert_eq!(text(&pipe, 3), "abc");
        assert_eq!(text(&pipe, 9), "d");
        assert_eq!(text(&pipe, WHOLE_BYTES).len(), WHOLE_BYTES);
        pipe.finish();
        assert_eq!(text(&pipe, 9), "ef");
        assert_eq!(text(&pipe, 9), "end");
        assert!(pipe.write(Bytes::from_static(b"g")).is_err());
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn what_was_written_before_a_break_is_still_read() {
        let pipe = Pipe::new(Arc::default());
        pipe.write(Bytes::from_static(b"ab")).unwrap();
        pipe.break_off();
        pipe.finish();
        assert_eq!(text(&pipe, 9), "ab");
        assert_eq!(text(&pipe, 9), "ConnectionReset");
    }

    #[test]
    fn a_full_pipe_makes_its_writer_wait_and_a_used_up_budget_sooner() {
        let budget = Arc::new(Budget::default());
        let pipe = Pipe::new(budget.clone());
        pipe.write(Bytes::from(vec![0; PIPE_BYTES_MAX])).unwrap();
        assert_eq!(pipe.room().unwrap(), 0);
        assert!(pipe.poll_writable(&cx()).is_pending());
        pipe.read(PIPE_BYTES_MAX / 2).unwrap();
        assert!(pipe.poll_writable(&cx()).is_ready());
        pipe.stop();
        assert!(pipe.room().is_err() && pipe.is_abandoned());
        assert_eq!(budget.used(), 0, "nothing is kept for nobody");

        budget.take(POD_BYTES_MAX);
        let pipe = Pipe::new(budget);
        assert_eq!(pipe.room().unwrap(), PIPE_BYTES_LEAST);
    }

    #[test]
    fn another_node_may_send_what_it_was_promised() {
        let budget = Arc::new(Budget::default());
        let pipe = Pipe::new(budget.clone());
        let Poll::Ready(Some(room)) = pipe.poll_promise(&cx()) else {
            panic!("an empty pipe promises");
        };
        assert_eq!((room, budget.used()), (PIPE_BYTES_MAX, PIPE_BYTES_MAX));
        assert!(pipe.poll_promise(&cx()).is_pending());
        assert!(pipe.arrive(Bytes::from(vec![0; room])));
        assert!(!pipe.arrive(Bytes::from_static(b"a")), "not a byte more");
        pipe.read(room).unwrap();
        assert!(matches!(pipe.poll_promise(&cx()), Poll::Ready(Some(_))));
        pipe.stop();
        assert!(matches!(pipe.poll_promise(&cx()), Poll::Ready(None)));
        drop(pipe);
        assert_eq!(budget.used(), 0);
    }
}
