//! Runs a burst of short requests in three stages: reading and routing, the guest, and writing.
//!
//! A thread that alternates between these evicts the code of each from the CPU's caches, and wakes the client for every response. So
//! when a thread runs one container's short requests back to back, each goes to the back of the run queue before and after its guest.
//! The reads then run in a row, and so do the guests and the writes.
//!
//! A request is not delayed if it is the first since its thread slept or ran another container, or if it took long.

use super::account::CpuAccount;
use std::cell::Cell;
use std::time::Duration;

/// Longer slices gain little, and their responses would wait long for each other.
const SLICE_MAX: Duration = Duration::from_micros(300);

thread_local! {
    static STREAK: Cell<Streak> = const { Cell::new(Streak::NONE) };
}

/// The consecutive short slices of one container.
#[derive(Debug, Clone, Copy)]
struct Streak {
    container: u64,
    slices: u8,
}

impl Streak {
    const NONE: Self = Self {
        container: 0,
        slices: 0,
    };

    fn after(self, container: u64, used: Duration) -> Self {
        let slices = match used <= SLICE_MAX {
            true if container == self.container => self.slices.saturating_add(1),
            true => 1,
            false => 0,
        };
        Self { container, slices }
    }

    fn is_batch_of(self, container: u64) -> bool {
        self.container == container && self.slices > 1
    }
}

/// Records a slice that ran on this thread.
pub(super) fn record(account: &CpuAccount, used: Duration) {
    STREAK.set(STREAK.get().after(account.share.id(), used));
}

/// Records that this thread has run out of work.
pub(super) fn end() {
    STREAK.set(Streak::NONE);
}

/// Whether this thread is running a batch of the container's requests.
pub(crate) fn is_running(account: &CpuAccount) -> bool {
    STREAK.get().is_batch_of(account.share.id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_short_slices_of_one_container_form_a_batch() {
        let (short, long) = (SLICE_MAX, SLICE_MAX * 2);
        for (slices, expect) in [
            (vec![], false),
            (vec![(0, short)], false),
            (vec![(0, short); 2], true),
            (vec![(0, short); 256], true),
            (vec![(1, short); 2], false),
            (vec![(1, short), (1, short), (0, short)], false),
            (vec![(0, short), (0, short), (0, long)], false),
            (vec![(0, long), (0, short)], false),
        ] {
            let after = |streak: Streak, &(container, used)| streak.after(container, used);
            let streak = slices.iter().fold(Streak::NONE, after);
            assert_eq!(streak.is_batch_of(0), expect, "{slices:?}");
        }
    }
}
