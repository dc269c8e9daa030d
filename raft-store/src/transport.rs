//! The interface between a member and the network.
//!
//! ```text
//!   core -- Transport::send, send_snapshot, set_members --> network     never waits, may lose
//!   core <-- Inbox::deliver, snapshot, unreachable       -- network     waits for room
//! ```
//! Only the core interprets the bytes. The core is given a [`Transport`] and provides an
//! [`Inbox`], so that tests can replace either the network or the core.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

use crate::member::Member;

/// Carries bytes to other members.
///
/// No method blocks or waits, so that the thread that drives Raft can call them. What cannot be sent is dropped; Raft
/// repeats what matters.
pub trait Transport: Send + Sync + 'static {
    /// Sends frames to a member: those that arrive do so in order, each at most once. Frames to a member that
    /// [`Transport::set_members`] did not list are dropped.
    fn send(&self, to: u64, frames: Vec<Bytes>);

    /// Streams a snapshot to a member, separately from the frames. `done` is called once, with
    /// whether the receiver has stored it completely and durably. It runs on a task or thread of
    /// the transport, never within this call, and must not block.
    ///
    /// There is at most one transfer per member; a second one reports `false`. Transfers are not
    /// retried.
    fn send_snapshot(&self, to: u64, snapshot: SnapshotOut, done: Box<dyn FnOnce(bool) + Send>);

    /// Sets the members, including this one, with their peer URLs. Called at the start and after
    /// every change. Members that are no longer listed are disconnected, and their queued frames
    /// are dropped.
    fn set_members(&self, members: Vec<Member>);
}

/// A snapshot on its way out.
pub struct SnapshotOut {
    /// Opaque to the network; arrives before anything else. At most 1 MiB.
    pub header: Bytes,
    /// The approximate size of the body, for display only; 0 if unknown.
    pub bytes_about: u64,
    /// The chunks, about 1 MiB each. Getting the next one may block: it is asked for on a thread of its own, and only as
    /// fast as the receiver takes them. After an error the snapshot is given up.
    pub body: Box<dyn Iterator<Item = io::Result<Bytes>> + Send>,
}

impl std::fmt::Debug for SnapshotOut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotOut")
            .field("header_bytes", &self.header.len())
            .field("bytes_about", &self.bytes_about)
            .finish_non_exhaustive()
    }
}

/// Why a member did not take what was delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InboxError {
    /// The member has stopped. Nothing more will be taken.
    #[error("this member has stopped")]
    Stopped,
    /// The data is invalid. Close the stream that it came on.
    #[error("{what}")]
    Undecodable {
        /// What was found.
        what: String,
    },
    /// Another snapshot is being taken in.
    #[error("this member is receiving another snapshot")]
    Busy,
    /// Storing a snapshot failed; the member keeps running.
    #[error("{what}")]
    Failed {
        /// The operation and its error.
        what: String,
    },
}

/// A delivery in progress. If it is dropped early, a prefix of its frames may have been delivered.
pub type Delivery<'a> = Pin<Box<dyn Future<Output = Result<(), InboxError>> + Send + 'a>>;

/// The implementation of an [`Inbox`]: the core, or a fake in a test of the network.
pub trait InboxSink: Send + Sync + 'static {
    /// The group this member belongs to; never changes.
    fn cluster_id(&self) -> u64;

    /// This member's id; never changes.
    fn member_id(&self) -> u64;

    /// See [`Inbox::is_removed`].
    fn is_removed(&self, member: u64) -> bool;

    /// See [`Inbox::deliver`].
    fn deliver(&self, from: u64, frames: Vec<Bytes>) -> Delivery<'_>;

    /// See [`Inbox::unreachable`].
    fn unreachable(&self, member: u64);

    /// See [`Inbox::told_removed`].
    fn told_removed(&self, by: u64) {
        let _ = by;
    }

    /// See [`Inbox::snapshot`].
    fn snapshot(&self, from: u64, header: Bytes) -> Result<Box<dyn SnapshotSink>, InboxError>;
}

/// The implementation of a [`SnapshotIn`]. Dropping it without [`SnapshotSink::finish`] discards
/// the data.
pub trait SnapshotSink: Send {
    /// See [`SnapshotIn::write`].
    fn write(&mut self, chunk: &[u8]) -> Result<(), InboxError>;

    /// See [`SnapshotIn::finish`].
    fn finish(self: Box<Self>) -> Result<(), InboxError>;
}

/// Where the network delivers what arrives for a member. Clones deliver to the same member.
#[derive(Clone)]
pub struct Inbox {
    sink: Arc<dyn InboxSink>,
}

impl Inbox {
    /// The inbox of `sink`.
    pub fn new(sink: Arc<dyn InboxSink>) -> Self {
        Self { sink }
    }

    /// The group this member belongs to.
    pub fn cluster_id(&self) -> u64 {
        self.sink.cluster_id()
    }

    /// This member's id.
    pub fn member_id(&self) -> u64 {
        self.sink.member_id()
    }

    /// Whether this member knows that another was removed from the group. Cheap, because it is
    /// called for every new stream.
    ///
    /// This differs from being absent from [`Transport::set_members`]. A member that was down for
    /// long may be contacted by members that joined meanwhile, and can learn the new membership
    /// only from them.
    pub fn is_removed(&self, member: u64) -> bool {
        self.sink.is_removed(member)
    }

    /// Delivers frames from a member, in order. Waits for room: the queue behind is bounded by bytes.
    ///
    /// # Errors
    /// [`InboxError::Stopped`], and [`InboxError::Undecodable`] for bytes that are no frame.
    pub async fn deliver(&self, from: u64, frames: Vec<Bytes>) -> Result<(), InboxError> {
        self.sink.deliver(from, frames).await
    }

    /// Reports that a member is unreachable, or that frames to it were lost. Call it at most a few
    /// times a second per member. Does not block.
    pub fn unreachable(&self, member: u64) {
        self.sink.unreachable(member);
    }

    /// Reports that member `by` rejected this one as removed from the group. That is only one
    /// member's claim. Call it about once a second at most. Does not block.
    pub fn told_removed(&self, by: u64) {
        self.sink.told_removed(by);
    }

    /// Begins to take in a snapshot. Blocks, and so do the calls on what is returned: use a thread where that is allowed.
    ///
    /// # Errors
    /// [`InboxError::Busy`] if one is being taken in already; [`InboxError::Undecodable`] for a header that makes no
    /// sense; [`InboxError::Failed`]; [`InboxError::Stopped`].
    pub fn snapshot(&self, from: u64, header: Bytes) -> Result<SnapshotIn, InboxError> {
        let sink = self.sink.snapshot(from, header)?;
        Ok(SnapshotIn { sink })
    }
}

impl std::fmt::Debug for Inbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inbox")
            .field("cluster_id", &format_args!("{:016x}", self.cluster_id()))
            .field("member_id", &format_args!("{:016x}", self.member_id()))
            .finish()
    }
}

/// An incoming snapshot. Dropping it unfinished discards the data.
#[must_use = "discarding an incomplete snapshot"]
pub struct SnapshotIn {
    sink: Box<dyn SnapshotSink>,
}

impl SnapshotIn {
    /// Takes the next bytes.
    ///
    /// # Errors
    /// As [`Inbox::snapshot`]; the snapshot is then lost.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), InboxError> {
        self.sink.write(chunk)
    }

    /// Verifies the complete snapshot and makes it durable. The sender may then discard it.
    ///
    /// # Errors
    /// As [`Inbox::snapshot`]; the snapshot is then lost.
    pub fn finish(self) -> Result<(), InboxError> {
        self.sink.finish()
    }
}

impl std::fmt::Debug for SnapshotIn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotIn").finish_non_exhaustive()
    }
}
