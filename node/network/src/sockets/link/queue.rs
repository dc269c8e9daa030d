//! The frames that wait to be written to a link.

use super::frame::Frame;
use euston_shares::{Permit, Pool, Tenant};
use tokio::sync::mpsc;

/// With all of them full of data, 3 MiB. Then the tenant with the fewest goes first.
const FRAMES_MAX: usize = 192;

pub(super) type Frames = mpsc::UnboundedReceiver<(Frame, Permit)>;

/// The link has ended.
pub(super) struct Closed;

pub(super) struct Queue {
    /// Bounds the channel.
    room: Pool,
    frames: mpsc::UnboundedSender<(Frame, Permit)>,
}

impl Queue {
    pub(super) fn new() -> (Self, Frames) {
        let (frames, receiver) = mpsc::unbounded_channel();
        (
            Self {
                room: Pool::new(FRAMES_MAX),
                frames,
            },
            receiver,
        )
    }

    pub(super) async fn send(&self, tenant: &Tenant, frame: Frame) -> Result<(), Closed> {
        tokio::task::coop::consume_budget().await;
        let room = self.room.acquire(tenant, 1).await;
        self.frames.send((frame, room)).map_err(|_| Closed)
    }

    /// Drops the frame if the tenant has no room.
    pub(super) fn offer(&self, tenant: &Tenant, frame: Frame) {
        if let Some(room) = self.room.try_acquire(tenant, 1) {
            let _ = self.frames.send((frame, room));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_namespace_that_saturates_a_link_leaves_room_for_another() {
        let ((queue, frames), [greedy, quiet]) =
            (Queue::new(), ["greedy", "quiet"].map(Tenant::namespace));
        for _ in 0..FRAMES_MAX {
            queue.offer(&greedy, Frame::Ping);
        }
        let mut waiting = queue.send(&greedy, Frame::Ping).boxed();
        assert!((&mut waiting).now_or_never().is_none());
        assert!(matches!(
            queue.send(&quiet, Frame::Ping).now_or_never(),
            Some(Ok(()))
        ));
        drop(frames);
        assert!(matches!(waiting.now_or_never(), Some(Err(Closed))));
    }
}
