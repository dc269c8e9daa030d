//! Limits the memory of images that are being compiled or wait for that. Large ones may take
//! minutes, so small ones have a separate budget.

use tokio::sync::{Semaphore, SemaphorePermit};

const MIB: u64 = 1 << 20;
/// Images below this size are small.
const SMALL_BYTES: u64 = 4 * MIB;
/// The budget of small images: a few hundred, so that some slow ones block no others.
const SMALL_MIB: u32 = 256;
/// The budget of other images: two of the maximum size.
const LARGE_MIB: u32 = 1_024;

pub(super) struct ImageBudget {
    small: Semaphore,
    large: Semaphore,
}

impl Default for ImageBudget {
    fn default() -> Self {
        Self {
            small: Semaphore::new(SMALL_MIB as usize),
            large: Semaphore::new(LARGE_MIB as usize),
        }
    }
}

impl ImageBudget {
    /// Reserves memory for an image of this size, until the permit is dropped.
    pub(super) async fn take(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let (room, most) = match bytes < SMALL_BYTES {
            true => (&self.small, SMALL_MIB),
            false => (&self.large, LARGE_MIB),
        };
        let mib = u32::try_from(bytes.div_ceil(MIB)).map_or(most, |mib| mib.clamp(1, most));
        // The semaphore is never closed, so this cannot fail.
        room.acquire_many(mib).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Reserves memory if it is available now.
    fn take(room: &ImageBudget, bytes: u64) -> Option<SemaphorePermit<'_>> {
        // Otherwise tokio's cooperative scheduling would eventually return `Pending`.
        let take = tokio::task::unconstrained(room.take(bytes));
        take.now_or_never().flatten()
    }

    #[tokio::test]
    async fn large_images_leave_small_ones_their_room() {
        let room = ImageBudget::default();
        let mut held = Vec::new();
        // One that is larger than all room there is gets all of it.
        held.push(take(&room, u64::MAX).expect("room for a large one"));
        assert!(take(&room, SMALL_BYTES).is_none());
        for _ in 0..SMALL_MIB {
            held.push(take(&room, 0).expect("room for a small one"));
        }
        assert!(take(&room, 0).is_none());
        held.clear();
        assert!(take(&room, SMALL_BYTES).is_some());
    }
}
