//! A response on its way from a worker to its caller. A complete one outlives its exchange, and even the container.

use super::{Resident, headers};
use crate::container::Shared;
use crate::error::HandleError;
use crate::host::process::Notifier;
use crate::http::body::{Body, BoxError};
use crate::http::gate::RETRY_AFTER;
use crate::http::gather::Gathered;
use crate::http::serve::Allowance;
use crate::limits::{MemoryAccounts, Reservation};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Method, Response, StatusCode};
use http_body::Frame;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime::component::{ComponentType, Lower};

/// A worker waits while this much is unread.
const BUFFER_BYTES: usize = 64 << 10;
const BUFFER_WRITES: usize = 64;

/// Whether a worker may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub(crate) enum Flow {
    #[component(name = "open")]
    Open,
    #[component(name = "full")]
    Full,
    #[component(name = "cancelled")]
    Cancelled,
}

#[derive(Default)]
struct Pipe {
    head: Option<Response<()>>,
    chunks: VecDeque<Bytes>,
    bytes: usize,
    end: Option<Result<(), HandleError>>,
    reader: Option<Waker>,
    /// The worker and the exchange's token.
    writer: Option<(Notifier, u32)>,
    unattended: Option<TaskTrackerToken>,
}

impl Pipe {
    fn flow(&self) -> Flow {
        match self.end {
            Some(Err(_)) => Flow::Cancelled,
            None if self.bytes >= BUFFER_BYTES || self.chunks.len() >= BUFFER_WRITES => Flow::Full,
            _ => Flow::Open,
        }
    }

    fn wake_writer(&self) {
        if let Some((notifier, token)) = &self.writer {
            notifier.report(*token);
        }
    }
}

pub(super) fn channel(shared: &Arc<Shared>, method: &Method) -> (Writer, Reader) {
    let pipe = Arc::default();
    let writer = Writer {
        pipe: Arc::clone(&pipe),
        has_head: false,
        has_body: method != Method::HEAD,
        unwritten: None,
        allowance: Allowance::new(shared),
    };
    let shared = Arc::clone(shared);
    (writer, Reader { pipe, shared })
}

pub(super) struct Writer {
    pipe: Arc<Mutex<Pipe>>,
    has_head: bool,
    has_body: bool,
    /// What remains of its `Content-Length`.
    unwritten: Option<u64>,
    allowance: Allowance,
}

/// Logs why a response is invalid.
fn invalid(shared: &Shared, why: impl std::fmt::Display) -> HandleError {
    let message = format!("the response is invalid: {why}");
    shared.note(&message);
    HandleError::BadResponse(message)
}

impl Writer {
    pub(super) fn assign(&self, notifier: Notifier, token: u32) {
        self.pipe.lock().writer = Some((notifier, token));
    }

    pub(super) fn flow(&self) -> Flow {
        self.pipe.lock().flow()
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.flow() == Flow::Cancelled
    }

    /// Returns false if the response has already ended.
    pub(super) fn fail(&self, error: &HandleError) -> bool {
        let mut pipe = self.pipe.lock();
        let is_open = pipe.end.is_none();
        pipe.end.get_or_insert_with(|| Err(error.clone()));
        pipe.reader.take().into_iter().for_each(Waker::wake);
        is_open
    }

    /// Fails a response that is incomplete.
    pub(super) fn finish(&self) {
        if self.pipe.lock().end.is_none() {
            let why = "the process ended the request without a complete response";
            self.fail(&HandleError::BadResponse(why.to_owned()));
        }
    }

    /// Checks the head, which the first [`write`](Self::write) sends.
    pub(super) fn begin(
        &mut self,
        shared: &Shared,
        status: u16,
        text: &str,
    ) -> Result<Response<()>, HandleError> {
        if std::mem::replace(&mut self.has_head, true) {
            return Err(invalid(shared, "it has two heads"));
        }
        let mut head = Response::new(());
        *head.status_mut() = (StatusCode::from_u16(status).ok())
            .filter(|code| !code.is_informational())
            .ok_or_else(|| invalid(shared, format_args!("its status is {status}")))?;
        (*head.headers_mut(), self.unwritten) =
            headers::decode(text).map_err(|why| invalid(shared, why))?;
        self.has_body &= !matches!(status, 204 | 304);
        Ok(head)
    }

    /// Also returns the reader that the caller must wake.
    pub(super) fn write(
        &mut self,
        shared: &Shared,
        head: Option<Response<()>>,
        mut data: Vec<u8>,
        mut is_last: bool,
    ) -> Result<(Flow, Option<Waker>), HandleError> {
        if !self.has_head {
            return Err(invalid(shared, "its body precedes its head"));
        }
        if !self.has_body {
            (data, is_last) = (Vec::new(), true);
        } else if let Some(unwritten) = &mut self.unwritten {
            *unwritten = (unwritten.checked_sub(data.len() as u64))
                .filter(|left| *left == 0 || !is_last)
                .ok_or_else(|| invalid(shared, "its body does not match its Content-Length"))?;
            is_last = *unwritten == 0;
        }
        let frame = Frame::data(charge(shared, data)?);
        self.allowance.count(&frame, shared)?;
        let mut pipe = self.pipe.lock();
        if pipe.end.is_none() {
            pipe.head = pipe.head.take().or(head);
            if let Some(data) = frame.into_data().ok().filter(|data| !data.is_empty()) {
                pipe.bytes += data.len();
                pipe.chunks.push_back(data);
            }
            pipe.end = is_last.then_some(Ok(()));
        }
        Ok((pipe.flow(), pipe.reader.take()))
    }
}

/// Charges the namespace for a large write, until the client has received it.
fn charge(shared: &Shared, data: Vec<u8>) -> Result<Bytes, HandleError> {
    struct Charged {
        data: Vec<u8>,
        _memory: Reservation,
    }
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    if data.len() < BUFFER_BYTES / 4 {
        return Ok(data.into());
    }
    let accounts = MemoryAccounts {
        container: Arc::clone(&shared.memory),
        node: Arc::clone(&shared.host.node_memory),
    };
    match accounts.reserve_overhead(data.len() as u64) {
        Ok(_memory) => Ok(Bytes::from_owner(Charged { data, _memory })),
        Err(error) => {
            shared.note(&format!("cannot buffer a response: {error}"));
            Err(HandleError::NoMemory {
                retry_after: RETRY_AFTER,
            })
        }
    }
}

/// Dropping it cancels a response that is incomplete.
pub(super) struct Reader {
    pipe: Arc<Mutex<Pipe>>,
    shared: Arc<Shared>,
}

impl Reader {
    pub(super) async fn response(self, resident: &Resident) -> Result<Response<Body>, HandleError> {
        let head = poll_fn(|cx| {
            let mut pipe = self.pipe.lock();
            match (pipe.head.take(), &pipe.end) {
                (Some(head), _) => Poll::Ready(Ok(head)),
                (None, Some(Err(error))) => Poll::Ready(Err(error.clone())),
                (None, _) => {
                    pipe.reader = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        });
        let head = head.await?;
        // An event stream holds its worker at any speed, and its events should not grow old in a buffer.
        let kind = head.headers().get(CONTENT_TYPE);
        if self.pipe.lock().end.is_some()
            || kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
        {
            return Ok(head.map(|()| Gathered::begin(self).boxed_unsync()));
        }
        let shared = Arc::clone(&self.shared);
        Ok(head.map(|()| resident.spool(&shared, self.boxed_unsync()).0))
    }
}

impl http_body::Body for Reader {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let mut pipe = self.pipe.lock();
        let before = pipe.flow();
        if let Some(data) = pipe.chunks.pop_front() {
            pipe.bytes -= data.len();
            if pipe.flow() != before {
                pipe.wake_writer();
            }
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        match &pipe.end {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(error)) => Poll::Ready(Some(Err(Box::new(error.clone())))),
            None => {
                pipe.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut pipe = self.pipe.lock();
        pipe.chunks.clear();
        if pipe.end.is_none() {
            pipe.end = Some(Err(HandleError::Stopped));
            pipe.unattended = Some(self.shared.gate.unattended.token());
            pipe.wake_writer();
        }
    }
}
