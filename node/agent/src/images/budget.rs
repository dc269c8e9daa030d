//! Limits the memory of images that are being compiled or wait for that. Large ones may take
//! minutes, so small ones have a separate budget.

use euston_shares::{Permit, Pool, Tenant};

const MIB: u64 = 1 << 20;
/// Images below this size are small.
const SMALL_BYTES: u64 = 4 * MIB;
/// The budget of small images: a few hundred, so that some slow ones block no others.
const SMALL_MIB: usize = 256;
/// The budget of other images: two of the maximum size.
const LARGE_MIB: usize = 1_024;

pub(super) struct ImageBudget {
    small: Pool,
    large: Pool,
}

impl Default for ImageBudget {
    fn default() -> Self {
        Self {
            small: Pool::new(SMALL_MIB),
            large: Pool::new(LARGE_MIB),
        }
    }
}

impl ImageBudget {
    /// Reserves memory for an image of this size, until the permit is dropped.
    pub(super) async fn take(&self, tenant: &Tenant, bytes: u64) -> Permit {
        let pool = match bytes < SMALL_BYTES {
            true => &self.small,
            false => &self.large,
        };
        let mib = usize::try_from(bytes.div_ceil(MIB)).unwrap_or(usize::MAX);
        pool.acquire(tenant, mib.max(1)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn large_images_leave_small_ones_their_room() {
        let room = ImageBudget::default();
        let take = |bytes| room.take(&Tenant::CLUSTER, bytes).now_or_never();
        // One that exceeds the budget gets all of it.
        let large = take(u64::MAX).expect("room for a large one");
        assert!(take(SMALL_BYTES).is_none());
        let small: Vec<_> = std::iter::from_fn(|| take(0)).collect();
        assert_eq!(small.len(), SMALL_MIB);
        drop(large);
        assert!(take(SMALL_BYTES).is_some());
    }

    #[test]
    fn a_namespace_leaves_memory_for_the_images_of_another() {
        let room = ImageBudget::default();
        for bytes in [MIB, 64 * MIB] {
            let take = |name| room.take(&Tenant::namespace(name), bytes).now_or_never();
            let _held: Vec<_> = std::iter::from_fn(|| take("greedy")).collect();
            assert!(take("quiet").is_some());
        }
    }
}
