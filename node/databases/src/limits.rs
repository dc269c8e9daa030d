//! Accounting for the host memory and CPU time that database calls use.

use crate::Error;
use euston_shares::Tenant;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

/// Host memory for one result, whatever the caller's limit.
const RESULT_BYTES_MAX: usize = 128 << 20;
/// Host memory for a response to the client's own commands, such as a login or a reset.
const CONTROL_BYTES_MAX: usize = 1 << 20;
/// Memory is reserved in blocks, so that most allocations do not touch the shared account.
const BLOCK_BYTES: usize = 32 << 10;

/// Reserved memory; released on drop.
pub type Reservation = Box<dyn Send + Sync>;

/// The resource limits of a caller.
pub trait Limits: Send + Sync {
    /// Reserves memory.
    ///
    /// # Errors
    /// A message that names the exceeded limit.
    fn reserve(&self, bytes: u64) -> Result<Reservation, String>;

    /// Records CPU time that another thread used for the caller.
    fn charge_cpu(&self, used: Duration);

    /// How long to wait before using more CPU time.
    fn pause(&self) -> Option<Duration>;

    /// The holder of its share of the node's threads.
    #[doc(hidden)]
    fn tenant(&self) -> Tenant {
        Tenant::CLUSTER
    }

    /// Reserves disk space for a write to one of its SQLite files; `None` if there is none. May block.
    fn reserve_disk(&self, _write: &FileWrite<'_>) -> Option<Reservation> {
        Some(Box::new(()))
    }
}

/// A write that SQLite is about to make.
#[non_exhaustive]
pub struct FileWrite<'a> {
    /// The database or one of its journals.
    pub file: BorrowedFd<'a>,
    /// Where it begins.
    pub offset: u64,
    /// Its length.
    pub bytes: u64,
    /// Finds out whether the file is the rollback journal, which a deletion needs too.
    pub is_journal: &'a dyn Fn() -> bool,
}

/// For the node's own calls: only the maximum size of a result applies.
#[derive(Debug, Clone, Copy)]
pub struct Unlimited;

impl Limits for Unlimited {
    fn reserve(&self, _: u64) -> Result<Reservation, String> {
        Ok(Box::new(()))
    }

    fn charge_cpu(&self, _: Duration) {}

    fn pause(&self) -> Option<Duration> {
        None
    }
}

/// A varying amount of memory that counts against a caller's limit until it is dropped.
pub struct Charge {
    limits: Arc<dyn Limits>,
    bytes: usize,
    bytes_max: usize,
    blocks: Vec<Reservation>,
}

impl Charge {
    pub(crate) fn new(limits: &Arc<dyn Limits>, bytes_max: usize) -> Self {
        Self {
            limits: limits.clone(),
            bytes: 0,
            bytes_max,
            blocks: Vec::new(),
        }
    }

    pub(crate) fn for_result(limits: &Arc<dyn Limits>) -> Self {
        Self::new(limits, RESULT_BYTES_MAX)
    }

    pub(crate) fn for_control() -> Self {
        Self::new(&(Arc::new(Unlimited) as _), CONTROL_BYTES_MAX)
    }

    /// Charges `bytes`.
    ///
    /// # Errors
    /// [`Error::Memory`] if they do not fit.
    pub fn of(limits: &Arc<dyn Limits>, bytes: usize) -> Result<Self, Error> {
        let mut charge = Self::for_result(limits);
        charge.grow(bytes)?;
        Ok(charge)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes`, or nothing if they do not fit.
    ///
    /// # Errors
    /// [`Error::Memory`].
    pub fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        let total = self.bytes.saturating_add(bytes);
        if total > self.bytes_max {
            let max = self.bytes_max >> 20;
            return Err(Error::Memory(format!(
                "the query needs more than the maximum of {max} MiB"
            )));
        }
        let before = self.blocks.len();
        while self.blocks.len() * BLOCK_BYTES < total {
            match self.limits.reserve(BLOCK_BYTES as u64) {
                Ok(block) => self.blocks.push(block),
                Err(message) => {
                    self.blocks.truncate(before);
                    return Err(Error::Memory(message));
                }
            }
        }
        self.bytes = total;
        Ok(())
    }

    /// Records `bytes` that did not fit but were allocated, so that freeing them balances.
    pub(crate) fn exceed(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    pub(crate) fn shrink(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.blocks.truncate(self.bytes.div_ceil(BLOCK_BYTES) + 1);
    }
}
