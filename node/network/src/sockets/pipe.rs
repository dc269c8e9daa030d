//! One direction of a connection: a bounded queue of bytes between one writer and one reader.

use super::Budget;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Bytes that a direction holds for a reader that is slower than its writer; then the writer waits.
/// As much as keeps a reader busy while the writer gets its next turn.
pub const PIPE_BYTES_MAX: usize = 64 << 10;
/// What a direction may hold in any case, also when its pod has used up [`super::POD_BYTES_MAX`]:
/// every connection gets on, if slowly.
const PIPE_BYTES_LEAST: usize = 4 << 10;
/// Writes from this size on are kept as they came; smaller ones are put together, so that a writer
/// of single bytes costs no more memory than its bytes.
const WHOLE_BYTES: usize = 2 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The writer said all that it had to say.
    Finished,
    /// It went without a word.
    Broken,
}

#[derive(Default)]
struct State {
    whole: VecDeque<Bytes>,
    /// What comes after `whole`.
    tail: BytesMut,
    /// Bytes in both.
    held: usize,
    /// Bytes that another node was told it may send, and that have not come yet.
    promised: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
    end: Option<End>,
    /// Nobody reads any more.
    unread: bool,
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

    /// Puts bytes in, whatever room there is: the writer asks for [`Pipe::room`] before.
    ///
    /// # Errors
    /// `BrokenPipe` when nobody reads any more or the direction has ended.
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

    /// Ready when there is room worth a write, or when there never will be.
    pub(crate) fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.writable().is_err() || self.is_roomy(&state) {
            return Poll::Ready(());
        }
        register(&mut state.writer, cx);
        Poll::Pending
    }

    /// Ready when nobody reads any more.
    pub(crate) fn poll_stopped(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.unread {
            return Poll::Ready(());
        }
        register(&mut state.writer, cx);
        Poll::Pending
    }

    /// What another node may send from now on, when it is worth a message; `None` when nothing more
    /// is wanted of it.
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

    /// Takes what another node sent. `false` if that was more than it was promised.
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

    /// The writer has said all.
    pub(crate) fn finish(&self) {
        self.end(End::Finished);
    }

    /// The writer is gone without having said all.
    pub(crate) fn break_off(&self) {
        self.end(End::Broken);
    }

    fn end(&self, end: End) {
        let mut state = self.state.lock();
        state.end.get_or_insert(end);
        let wakers = (state.reader.take(), state.writer.take());
        drop(state);
        wake(wakers.0);
        wake(wakers.1);
    }

    /// Takes at most `max` bytes. No bytes mean that there are none now, `None` that no more come.
    ///
    /// # Errors
    /// `ConnectionReset` when the writer broke off, after what it wrote before.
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

    /// Ready when [`Pipe::read`] has something to say.
    pub(crate) fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.held > 0 || state.end.is_some() || state.unread {
            return Poll::Ready(());
        }
        register(&mut state.reader, cx);
        Poll::Pending
    }

    /// Nobody reads any more: what is there is dropped, and the writer learns it.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.unread = true;
        state.whole = VecDeque::new();
        state.tail = BytesMut::new();
        self.budget.give_back(std::mem::take(&mut state.held));
        let wakers = (state.reader.take(), state.writer.take());
        drop(state);
        wake(wakers.0);
        wake(wakers.1);
    }

    /// Whether the reader went before the writer had said all.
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

    /// A quarter of what it may hold: a writer that is woken for every byte gets nothing done.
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

    fn push(&mut self, bytes: Bytes) {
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
            // An idle connection holds no memory for what it once had.
            self.whole = VecDeque::new();
        }
        self.held -= bytes.len();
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
    use super::super::POD_BYTES_MAX;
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
