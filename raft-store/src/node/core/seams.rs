//! What a core works with and does not know: its log's disk, the way to other members, a snapshot that arrived.

use raft::eraftpb::{ConfState, Entry, HardState, Message};

use super::super::frame::Frame;
use super::super::log::Position;
use super::super::snapshot::Meta;
use crate::error::StopCause;
use crate::member::{DiskSpace, Member};
use crate::mvcc::State;

/// Where a member keeps its log. Everything else that is durable is written around the core.
///
/// What is appended can be read back at once, and is durable later: when [`Disk::written`] says so. A real disk is written by a
/// thread of its own, a simulated one when the scheduler has it so; the core knows no difference.
pub(in crate::node) trait Disk: raft::Storage {
    /// Takes up entries and the hard state, in the place of entries from the first one on. With `sync` they are to be made
    /// durable, as write `number`; without it, there are no entries, and only the commit index is new, which may be lost.
    fn append(
        &mut self,
        number: u64,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
        sync: bool,
    ) -> Result<(), StopCause>;

    /// The number of the last write that is durable, and with it all before. An error if one failed: from then on, nobody knows
    /// what the disk holds.
    fn written(&self) -> Result<u64, StopCause>;

    /// Waits until all that was taken up is durable.
    fn wait(&mut self) -> Result<(), StopCause>;

    /// Whether the disk has free space.
    fn space(&self) -> DiskSpace;

    /// Notes what is applied, and who is in the group as of that.
    fn set_applied(&mut self, applied: Position, conf_state: Option<ConfState>);

    /// Begins anew behind a snapshot that came from another member and is durable. So is this, when it
    /// returns. Nothing waits to be written when it is called.
    fn install(&mut self, snapshot: &Meta) -> Result<(), StopCause>;
}

/// Where a member's messages leave it. Nothing here waits.
pub(in crate::node) trait Outlet {
    /// Sends a frame, some time before [`Outlet::flush`] returns.
    fn frame(&mut self, to: u64, frame: Frame);

    /// Sends a snapshot; [`Core::snapshot_sent`] is to be told what became of it.
    fn snapshot(&mut self, to: u64, message: Message, meta: Meta, state: State);

    /// The group has changed.
    fn members(&mut self, members: Vec<Member>);

    /// Nothing more comes for a while.
    fn flush(&mut self);
}

/// See [`Arrived::keep`]; what it is given begins the log anew.
pub(in crate::node) type Keep =
    Box<dyn FnOnce(&mut dyn FnMut() -> Result<(), StopCause>) -> Result<(), StopCause> + Send>;

/// A snapshot that has arrived and can be installed.
pub(crate) struct Arrived {
    pub(in crate::node) message: Message,
    pub(in crate::node) meta: Meta,
    pub(in crate::node) state: State,
    pub(in crate::node) bytes: u64,
    /// Makes it this member's snapshot for good, beginning the log anew in the middle of that.
    pub(in crate::node) keep: Keep,
}
