//! The core's interfaces to the outside: the log's disk, the transport, and received snapshots.

use raft::eraftpb::{ConfState, Entry, HardState, Message};

use super::super::Frozen;
use super::super::frame::Frame;
use super::super::log::Position;
use super::super::snapshot::Meta;
use crate::error::StopCause;
use crate::member::{DiskSpace, Member};
use crate::mvcc::State;

/// Stores a member's log. Other durable data is written outside the core.
///
/// Appended entries are readable immediately, and durable once [`Disk::written`] says so. A real
/// disk is written by its own thread, and a simulated one by the scheduler; the core cannot tell
/// them apart.
pub(in crate::node) trait Disk: raft::Storage {
    /// Accepts entries and the hard state, replacing existing entries from the first one on. With
    /// `sync`, they are made durable as write `number`. Without it, there are no entries and only
    /// the commit index is new, which may be lost.
    fn append(
        &mut self,
        number: u64,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
        sync: bool,
    ) -> Result<(), StopCause>;

    /// The number of the last durable write; all earlier ones are durable too. An error if a write
    /// failed, after which the disk's content is unknown.
    fn written(&self) -> Result<u64, StopCause>;

    /// Waits until all accepted writes are durable.
    fn wait(&mut self) -> Result<(), StopCause>;

    /// Whether the disk has free space.
    fn space(&self) -> DiskSpace;

    /// Records the applied position, and the membership as of it.
    fn set_applied(&mut self, applied: Position, conf_state: Option<ConfState>);

    /// Resets the log to follow a received, durable snapshot. The reset is durable on return. No
    /// write is pending when this is called.
    fn install(&mut self, snapshot: &Meta) -> Result<(), StopCause>;
}

/// Sends a member's messages. No method blocks.
pub(in crate::node) trait Outlet {
    /// Sends a frame, some time before [`Outlet::flush`] returns.
    fn frame(&mut self, to: u64, frame: Frame);

    /// Sends a snapshot. The result must be reported to [`Core::snapshot_sent`].
    fn snapshot(&mut self, to: u64, message: Message, meta: Meta, content: Frozen);

    /// The group has changed.
    fn members(&mut self, members: Vec<Member>);

    /// Sends all buffered frames.
    fn flush(&mut self);
}

/// See [`Arrived::keep`]. Its argument resets the log.
pub(in crate::node) type Keep =
    Box<dyn FnOnce(&mut dyn FnMut() -> Result<(), StopCause>) -> Result<(), StopCause> + Send>;

/// A snapshot that has arrived and can be installed.
pub(crate) struct Arrived {
    pub(in crate::node) message: Message,
    pub(in crate::node) meta: Meta,
    pub(in crate::node) state: State,
    pub(in crate::node) bytes: u64,
    /// Makes it this member's durable snapshot, and resets the log in the process.
    pub(in crate::node) keep: Keep,
}
