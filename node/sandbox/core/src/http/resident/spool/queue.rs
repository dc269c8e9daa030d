//! The buffered bytes of one body. The oldest are in a file, and the newest in memory.

use super::disk::{Disk, Spill};
use bytes::Bytes;
use euston_shares::{Permit, Pool, Tenant};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// Small frames are joined up to this size, and large ones are split.
pub(super) const BLOCK_BYTES: usize = 64 << 10;
/// Above this, the bytes in memory move to the file.
const MEMORY_BYTES: usize = 512 << 10;

pub(super) struct Queue {
    pool: Pool,
    tenant: Tenant,
    disk: Option<Arc<Disk>>,
    spill: Option<Spill>,
    blocks: VecDeque<Vec<u8>>,
    /// The bytes of `blocks`, without the frame that made the queue full.
    memory: Option<Permit>,
    is_full: bool,
    /// The disk is tried again once the queue has been empty.
    lacks_disk: bool,
}

impl Queue {
    pub(super) fn new(pool: Pool, tenant: Tenant, disk: Option<Arc<Disk>>) -> Self {
        Self {
            pool,
            tenant,
            disk,
            spill: None,
            blocks: VecDeque::new(),
            memory: None,
            is_full: false,
            lacks_disk: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.spill.is_none() && self.blocks.is_empty()
    }

    /// Whether it must be emptied before the next push.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) async fn push(&mut self, data: Bytes) {
        if data.is_empty() {
            return;
        }
        let is_granted = match &mut self.memory {
            Some(permit) => permit.try_grow(data.len()),
            None => {
                self.memory = self.pool.try_acquire(&self.tenant, data.len());
                self.memory.is_some()
            }
        };
        // A copy, because a small frame can keep a large buffer alive.
        match self.blocks.back_mut() {
            Some(last) if last.len() + data.len() <= BLOCK_BYTES => last.extend_from_slice(&data),
            _ => self.blocks.push_back(data.to_vec()),
        }
        let is_large = (self.memory.as_ref()).is_some_and(|held| held.units() > MEMORY_BYTES);
        if !is_granted || is_large {
            self.is_full = !self.move_to_disk().await && !is_granted;
        }
    }

    async fn move_to_disk(&mut self) -> bool {
        let Some(disk) = self.disk.as_ref().filter(|_| !self.lacks_disk) else {
            return false;
        };
        let blocks = Arc::new(std::mem::take(&mut self.blocks));
        self.lacks_disk = disk.append(&mut self.spill, &blocks).await.is_err();
        match self.lacks_disk {
            true => self.blocks = Arc::unwrap_or_clone(blocks),
            false => self.memory = None,
        }
        !self.lacks_disk
    }

    /// The oldest bytes.
    pub(super) async fn pop(&mut self) -> io::Result<Bytes> {
        let data = match &mut self.spill {
            Some(spill) => spill.read().await?,
            None => {
                let block = self.blocks.pop_front().unwrap_or_default();
                if let Some(permit) = &mut self.memory {
                    permit.shrink(block.len());
                }
                block
            }
        };
        self.spill.take_if(|spill| spill.is_read());
        if self.is_empty() {
            (self.is_full, self.lacks_disk) = (false, false);
        }
        Ok(data.into())
    }
}
