//! The `consumer` interface of `wasmcloud:messaging` 0.2 and 0.3. [`Messaging`] is the backend.

use super::HasGuest;
use super::blobstore::native_streams::receive;
use crate::limits::{MemoryAccounts, Reservation};
use crate::state::Guest;
use async_trait::async_trait;
use bindings::wasmcloud::{messaging0_2_0 as v2, messaging0_3_0 as v3};
use bytes::Bytes;
use futures::StreamExt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use wasmtime::component::{
    Accessor, Destination, Linker, StreamProducer, StreamReader, StreamResult,
};
use wasmtime::{AsContextMut, StoreContextMut};

pub use v2::types::BrokerMessage;

#[allow(missing_docs, reason = "generated")]
mod bindings {
    wasmtime::component::bindgen!({ path: "../wit/messaging.wit", imports: { default: async | trappable } });
}

/// The largest body of a message, as in NATS by default.
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// For a request of 0.3 without a timeout, as in wasmCloud.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a call failed. Version 0.2 gets the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The subject or the reply subject is malformed.
    #[error("the subject is not valid")]
    SubjectInvalid,
    /// The component has no backend.
    #[error(
        "access denied: the call needs the capability events and an image without a Spin manifest"
    )]
    AccessDenied,
    /// No reply has arrived in time.
    #[error("the request timed out")]
    Timeout,
    /// The message may or may not have been sent.
    #[error("the node has no connection to the control plane")]
    Unavailable,
    /// See [`BODY_BYTES_MAX`].
    #[error("the message is larger than {BODY_BYTES_MAX} bytes")]
    TooLarge,
    /// The message was not sent.
    #[error("too many calls are in progress")]
    Overloaded,
    /// No subscription matches the subject of a request.
    #[error("no responders")]
    NoResponders,
}

/// Sends the messages of one component.
#[async_trait]
pub trait Messaging: Send + Sync {
    /// Sends a message to the current subscribers, if there are any.
    ///
    /// # Errors
    /// See [`Error`].
    async fn publish(&self, message: BrokerMessage) -> Result<(), Error>;

    /// Sends a message and returns the first reply.
    ///
    /// # Errors
    /// See [`Error`].
    async fn request(
        &self,
        subject: String,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<BrokerMessage, Error>;
}

type Reply<T, E> = wasmtime::Result<Result<T, E>>;

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    bindings::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

/// The backend for a message of this size.
fn backend(guest: &Guest, body_bytes: usize) -> Result<Arc<dyn Messaging>, Error> {
    let backend = guest.services.messaging.clone();
    let backend = backend.ok_or(Error::AccessDenied)?;
    match body_bytes > BODY_BYTES_MAX {
        true => Err(Error::TooLarge),
        false => Ok(backend),
    }
}

impl v2::types::Host for Guest {}

impl v2::consumer::Host for Guest {
    async fn request(
        &mut self,
        subject: String,
        body: Vec<u8>,
        timeout_ms: u32,
    ) -> Reply<BrokerMessage, String> {
        let backend = backend(self, body.len());
        let timeout = Duration::from_millis(timeout_ms.into());
        let reply = async { backend?.request(subject, body, timeout).await };
        Ok(reply.await.map_err(|error| error.to_string()))
    }

    async fn publish(&mut self, message: BrokerMessage) -> Reply<(), String> {
        let backend = backend(self, message.body.len());
        let sent = async { backend?.publish(message).await };
        Ok(sent.await.map_err(|error| error.to_string()))
    }
}

impl From<Error> for v3::types::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::SubjectInvalid => Self::SubjectInvalid,
            Error::AccessDenied => Self::AccessDenied,
            Error::Timeout => Self::Timeout,
            Error::Unavailable => Self::BrokerUnavailable,
            Error::TooLarge => Self::MessageTooLarge,
            Error::Overloaded => Self::QuotaExceeded,
            Error::NoResponders => Self::Other(error.to_string()),
        }
    }
}

/// The message with its body as a stream, for a guest of 0.3.
pub(crate) fn streamed(
    store: impl AsContextMut,
    accounts: &MemoryAccounts,
    message: BrokerMessage,
) -> wasmtime::Result<v3::types::BrokerMessage> {
    let body = Incoming {
        _memory: accounts.reserve(message.body.len() as u64)?,
        bytes: message.body.into(),
    };
    Ok(v3::types::BrokerMessage {
        subject: message.subject,
        body: StreamReader::new(store, body)?,
        reply_to: message.reply_to,
    })
}

/// A body that a guest has streamed, and the backend to send it with. It counts against the container's memory.
struct Outgoing {
    backend: Arc<dyn Messaging>,
    body: Vec<u8>,
    _memory: Vec<Reservation>,
}

/// Reads a body to its end. `held_bytes` is the size of the call's other arguments.
async fn collect<T>(
    store: &Accessor<T, HasGuest>,
    stream: StreamReader<u8>,
    held_bytes: usize,
) -> Reply<Outgoing, Error> {
    /// Memory is reserved in steps, so that tiny chunks do not need a reservation each.
    const STEP_BYTES: usize = 4 << 10;
    let mut chunks = store.with(|store| receive(store, stream))?;
    let accounts = store.with(|mut store| store.get().limits.accounts());
    let (mut body, mut memory, mut reserved) = (Vec::new(), Vec::new(), 0);
    while body.len() <= BODY_BYTES_MAX {
        let needed = held_bytes + body.len();
        if needed > reserved {
            let more = (needed - reserved).max(STEP_BYTES);
            memory.push(accounts.reserve(more as u64)?);
            reserved += more;
        }
        match chunks.next().await {
            Some(chunk) => body.extend_from_slice(&chunk),
            None => break,
        }
    }
    let backend = store.with(|mut store| backend(store.get(), body.len()));
    Ok(backend.map(|backend| Outgoing {
        backend,
        body,
        _memory: memory,
    }))
}

impl v3::types::Host for Guest {}

impl v3::consumer::Host for Guest {}

impl<T> v3::consumer::HostWithStore<T> for HasGuest {
    async fn request(
        store: &Accessor<T, Self>,
        subject: String,
        body: StreamReader<u8>,
        timeout_ms: Option<u32>,
    ) -> Reply<v3::types::BrokerMessage, v3::types::Error> {
        let timeout = timeout_ms.map_or(DEFAULT_TIMEOUT, |ms| Duration::from_millis(ms.into()));
        let reply = match collect(store, body, subject.len()).await? {
            Ok(call) => call.backend.request(subject, call.body, timeout).await,
            Err(error) => Err(error),
        };
        store.with(|mut store| {
            let accounts = store.get().limits.accounts();
            match reply {
                Ok(reply) => streamed(store, &accounts, reply).map(Ok),
                Err(error) => Ok(Err(error.into())),
            }
        })
    }

    async fn publish(
        store: &Accessor<T, Self>,
        message: v3::types::BrokerMessage,
    ) -> Reply<(), v3::types::Error> {
        let (subject, reply_to) = (message.subject, message.reply_to);
        let held_bytes = subject.len() + reply_to.as_ref().map_or(0, String::len);
        let sent = match collect(store, message.body, held_bytes).await? {
            Ok(call) => {
                let message = BrokerMessage {
                    subject,
                    body: call.body,
                    reply_to,
                };
                call.backend.publish(message).await
            }
            Err(error) => Err(error),
        };
        Ok(sent.map_err(Into::into))
    }
}

/// A body for a guest. It counts against the container's memory until the guest has read or dropped it.
struct Incoming {
    bytes: Bytes,
    _memory: Reservation,
}

impl<T> StreamProducer<T> for Incoming {
    type Item = u8;
    type Buffer = Option<u8>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut store: StoreContextMut<'a, T>,
        to: Destination<'a, u8, Option<u8>>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        if !self.bytes.is_empty() && to.remaining(&mut store) != Some(0) {
            let mut to = to.as_direct(store, self.bytes.len());
            let room = to.remaining();
            let length = room.len().min(self.bytes.len());
            room[..length].copy_from_slice(&self.bytes.split_to(length));
            to.mark_written(length);
        }
        Poll::Ready(Ok(match self.bytes.is_empty() {
            true => StreamResult::Dropped,
            false => StreamResult::Completed,
        }))
    }
}
