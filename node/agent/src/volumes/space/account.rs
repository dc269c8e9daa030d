//! Reserves space on a file system, for a namespace and a claim.

use super::meter::{Meter, Totals};
use super::policy::{Holder, Supply};
use crate::eviction::threshold::{EvictionThresholds, Signal};
use crate::volumes::tree::Size;
use ahash::AHashMap;
use euston_sandbox::space::{BLOCK_BYTES, Growth, Reservation, Room, Space};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// How long a write waits for a measurement. Then the estimate decides.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time between measurements that no write waits for.
pub(super) const REFRESH_AGE: Duration = Duration::from_secs(4);
/// A namespace is measured when its estimate has doubled, and has grown by this much. Most never write as much.
const UNMEASURED_BYTES_MAX: u64 = 1 << 20;
/// How long a reading of the machine's memory is used.
const MEMORY_AGE_MAX: Duration = Duration::from_millis(200);

pub(super) struct FileSystem {
    /// A directory on it that is never removed.
    pub(super) path: PathBuf,
    pub(super) medium: Medium,
    pub(super) totals: Mutex<Totals>,
    pub(super) runtime: Handle,
}

pub(super) enum Medium {
    /// That of the data directory.
    Data(EvictionThresholds),
    /// Shared memory, with the node's threshold for memory, and the last result of [`unbacked`].
    Memory(u64, Mutex<Option<(Instant, u64)>>),
    Other,
}

/// The part of the `free` bytes of shared memory that the machine has no memory for. Writes do not change it.
fn unbacked(free: u64, threshold: u64) -> u64 {
    let memory = euston_platform::resources::Memory::read().available;
    free.saturating_sub(memory.saturating_sub(threshold))
}

impl FileSystem {
    /// Its bytes and inodes. If they cannot be read, they count as unlimited.
    fn supplies(&self) -> [Supply; 2] {
        let [bytes, inodes] = rustix::fs::statvfs(&self.path).map_or([[0; 2]; 2], |fs| {
            let bytes = [fs.f_bavail, fs.f_blocks].map(|blocks| blocks.saturating_mul(fs.f_frsize));
            [bytes, [fs.f_favail, fs.f_files]]
        });
        [(Signal::Disk, bytes), (Signal::Inodes, inodes)].map(|(signal, [free, capacity])| {
            let threshold = match &self.medium {
                Medium::Data(thresholds) => thresholds.of(signal, capacity),
                Medium::Memory(threshold, last) if signal == Signal::Disk => {
                    let mut last = last.lock();
                    last.take_if(|(at, _)| at.elapsed() > MEMORY_AGE_MAX);
                    last.get_or_insert_with(|| (Instant::now(), unbacked(free, *threshold)))
                        .1
                }
                _ => 0,
            };
            Supply::new(
                signal,
                free,
                capacity,
                threshold,
                matches!(self.medium, Medium::Data(_)),
            )
        })
    }
}

/// What a namespace has on one file system.
pub(super) struct Namespace {
    pub(super) meter: Arc<Meter>,
    /// Files of claims that are linked into containers' roots, by inode.
    pub(super) linked: Mutex<AHashMap<u64, Weak<Claim>>>,
}

/// The directory of a PersistentVolume, or of an upload to one.
pub(super) struct Claim {
    pub(super) meter: Arc<Meter>,
    /// Its size, if that is enforced.
    pub(super) bytes_max: Mutex<Option<u64>>,
    /// The last write that failed.
    pub(super) refused: Mutex<Option<Size>>,
}

impl Claim {
    /// A file for each block. Overhead may add a quarter.
    fn limit(&self, is_overhead: bool) -> Option<Size> {
        let bytes = (*self.bytes_max.lock())?;
        let bytes = bytes.saturating_add(if is_overhead { bytes / 4 } else { 0 });
        Some(Size {
            bytes,
            files: bytes / BLOCK_BYTES,
        })
    }

    fn admits(&self, growth: Growth) -> bool {
        self.limit(growth.is_overhead).is_none_or(|limit| {
            self.meter.read().0.is_some() && size(growth).fits(limit.without(self.meter.used()))
        })
    }
}

fn size(growth: Growth) -> Size {
    Size {
        bytes: growth.bytes,
        files: growth.files,
    }
}

#[derive(Clone)]
pub(super) enum Owner {
    Namespace(Arc<Namespace>),
    Unmeasured(Holder<'static>),
}

#[derive(Clone)]
pub(super) struct Account {
    pub(super) disk: Arc<FileSystem>,
    pub(super) owner: Owner,
    pub(super) claim: Option<Arc<Claim>>,
}

impl Account {
    pub(super) fn namespace(&self) -> Option<&Namespace> {
        match &self.owner {
            Owner::Namespace(namespace) => Some(namespace),
            Owner::Unmeasured(_) => None,
        }
    }

    pub(super) fn meters(&self) -> impl Iterator<Item = &Arc<Meter>> {
        let claim = self.claim.iter().map(|claim| &claim.meter);
        claim.chain(self.namespace().map(|namespace| &namespace.meter))
    }

    /// For bytes and for inodes.
    fn holders(&self) -> [Holder<'_>; 2] {
        match &self.owner {
            Owner::Namespace(namespace) => {
                let used = namespace.meter.used();
                [used.bytes, used.files]
                    .map(|held| Holder::Namespace(&namespace.meter.tenant, held))
            }
            Owner::Unmeasured(holder) => [*holder; 2],
        }
    }

    /// What can still be written: by the size of a claim that holds `used`, if it has one, and by the disk.
    pub(super) fn available(&self, used: Size) -> (Option<Size>, Size) {
        let ([bytes, inodes], [of_bytes, of_inodes]) = (self.disk.supplies(), self.holders());
        let limit = self.claim.as_ref().and_then(|claim| claim.limit(false));
        let on_disk = Size {
            bytes: bytes.available(of_bytes),
            files: inodes.available(of_inodes),
        };
        (limit.map(|limit| limit.without(used)), on_disk)
    }

    fn try_grant(&self, growth: Growth) -> bool {
        let visible = self.disk.totals.lock().settled;
        let [mut bytes, mut inodes] = self.disk.supplies();
        // This lock makes the decision and the grant one step.
        let mut totals = self.disk.totals.lock();
        let in_progress = totals.granted - visible;
        bytes.free = bytes.free.saturating_sub(in_progress.bytes);
        inodes.free = inodes.free.saturating_sub(in_progress.files);
        let [of_bytes, of_inodes] = self.holders();
        let is_admitted = bytes.admits(of_bytes, growth.bytes, growth.is_overhead)
            && inodes.admits(of_inodes, growth.files, growth.is_overhead)
            && self.claim.as_ref().is_none_or(|claim| claim.admits(growth));
        if is_admitted {
            totals.granted += size(growth);
            self.meters()
                .for_each(|meter| meter.totals.lock().granted += size(growth));
        }
        is_admitted
    }

    async fn measure(&self, meter: &Arc<Meter>) {
        let runtime = &self.disk.runtime;
        let measured = runtime.spawn(meter.clone().measure());
        // The caller's thread may have no timers.
        let _ = runtime
            .spawn(async { tokio::time::timeout(MEASURE_TIMEOUT, measured).await })
            .await;
    }
}

struct Granted(Account, Size);

impl Drop for Granted {
    fn drop(&mut self) {
        self.0.disk.totals.lock().settled += self.1;
        self.0
            .meters()
            .for_each(|meter| meter.totals.lock().settled += self.1);
    }
}

impl Space for Account {
    fn try_reserve(&self, growth: Growth) -> Option<Reservation> {
        if size(growth) == Size::default() {
            return Some(Box::new(()));
        }
        let is_granted = self.try_grant(growth);
        if let Some(Namespace { meter, .. }) = self.namespace() {
            let (measured, since) = meter.read();
            if !is_granted
                || since.bytes > UNMEASURED_BYTES_MAX.max(measured.unwrap_or_default().bytes)
            {
                meter.refresh(&self.disk.runtime, REFRESH_AGE);
            }
        }
        is_granted.then(|| Box::new(Granted(self.clone(), size(growth))) as _)
    }

    fn reserve_measured(&self, growth: Growth) -> BoxFuture<'_, Option<Reservation>> {
        Box::pin(async move {
            let full_claim = || self.claim.as_ref().filter(|claim| !claim.admits(growth));
            if let Some(claim) = full_claim() {
                self.measure(&claim.meter).await;
            }
            let mut reserved = self.try_reserve(growth);
            if let Some(namespace) = self
                .namespace()
                .filter(|_| reserved.is_none() && full_claim().is_none())
            {
                self.measure(&namespace.meter).await;
                reserved = self.try_reserve(growth);
            }
            if let Some(claim) = self.claim.as_ref().filter(|_| reserved.is_none()) {
                *claim.refused.lock() = Some(size(growth));
            }
            reserved
        })
    }

    fn opened(&self, file: &Arc<File>) -> Option<Arc<dyn Space>> {
        self.meters().for_each(|meter| meter.note_open(file));
        let linked = &self.namespace().filter(|_| self.claim.is_none())?.linked;
        if linked.lock().is_empty() {
            return None;
        }
        let found = file.metadata().ok().filter(|file| file.nlink() > 1)?;
        let claim = Some(linked.lock().get(&found.ino())?.upgrade()?);
        Some(Arc::new(Self {
            claim,
            ..self.clone()
        }))
    }

    fn room(&self) -> BoxFuture<'_, Room> {
        Box::pin(async move {
            let (mut room, mut used) = (Room::UNLIMITED, Size::default());
            if let Some(claim) = &self.claim
                && let Some(limit) = claim.limit(false)
            {
                match claim.meter.read().0 {
                    Some(_) => claim.meter.refresh(&self.disk.runtime, REFRESH_AGE),
                    None => self.measure(&claim.meter).await,
                }
                (room.limit, used) = (Growth::new(limit.bytes, limit.files), claim.meter.used());
            }
            let (by_size, by_disk) = self.available(used);
            let free = by_size.map_or(by_disk, |left| left.combine(by_disk, u64::min));
            room.free = Growth::new(free.bytes, free.files);
            room
        })
    }

    fn boundary(&self) -> Option<usize> {
        let claim = self.claim.as_ref()?;
        claim.limit(false).map(|_| Arc::as_ptr(claim).addr())
    }
}
