//! The disk usage of some directories: their last measurement, plus all that was reserved since.

use crate::volumes::tree::{self, Size};
use ahash::AHashMap;
use euston_runtime::disk::on_disk_for;
use euston_shares::Tenant;
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

/// After a measurement, the next waits for this multiple of its duration: if a write needs it, and otherwise.
const PAUSE_FACTOR: u32 = 4;
const BACKGROUND_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// Running totals of reservations. They wrap around.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) granted: Size,
    /// Those whose operations have ended, so that the file system shows them.
    pub(super) settled: Size,
}

pub(super) struct Meter {
    pub(super) tenant: Tenant,
    /// Lists the directories. Blocks.
    dirs: Box<dyn Fn() -> Vec<PathBuf> + Send + Sync>,
    pub(super) totals: Mutex<Totals>,
    last: Mutex<Option<Measurement>>,
    /// The files that guests have open. Unlinked ones are in no directory.
    open: Mutex<Vec<Weak<File>>>,
    measuring: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Copy)]
struct Measurement {
    size: Size,
    /// The settled total at its beginning.
    included: Size,
    began: Instant,
    took: Duration,
}

impl Meter {
    pub(super) fn new(
        tenant: Tenant,
        dirs: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            tenant,
            dirs: Box::new(dirs),
            totals: Mutex::default(),
            last: Mutex::default(),
            open: Mutex::default(),
            measuring: Arc::default(),
        })
    }

    /// The last measurement, and what was reserved since.
    pub(super) fn read(&self) -> (Option<Size>, Size) {
        let last = *self.last.lock();
        let included = last.map_or_else(Size::default, |last| last.included);
        (
            last.map(|last| last.size),
            self.totals.lock().granted - included,
        )
    }

    pub(super) fn used(&self) -> Size {
        let (measured, since) = self.read();
        measured.unwrap_or_default() + since
    }

    pub(super) fn note_open(&self, file: &Arc<File>) {
        let mut open = self.open.lock();
        if open.len() == open.capacity() {
            open.retain(|file| file.strong_count() > 0);
            let alive = open.len();
            open.reserve(alive);
        }
        open.push(Arc::downgrade(file));
    }

    /// Measures in the background, unless the last measurement is younger than `age`.
    pub(super) fn refresh(self: &Arc<Self>, runtime: &Handle, age: Duration) {
        let last = *self.last.lock();
        if last.is_none_or(|last| last.began.elapsed() >= age.max(last.took * BACKGROUND_FACTOR))
            && let Ok(turn) = self.measuring.clone().try_lock_owned()
        {
            let meter = self.clone();
            runtime.spawn(async move {
                let _turn = turn;
                meter.measure_now().await;
            });
        }
    }

    /// Waits for a measurement that begins after this call. Concurrent callers share one.
    pub(super) async fn measure(self: Arc<Self>) {
        let asked = Instant::now();
        let _turn = self.measuring.lock().await;
        let last = *self.last.lock();
        match last {
            Some(last) if last.began > asked => return,
            Some(last) => {
                sleep_until(last.began + last.took * (1 + PAUSE_FACTOR) + PAUSE_MIN).await
            }
            None => {}
        }
        self.measure_now().await;
    }

    async fn measure_now(self: &Arc<Self>) {
        let meter = self.clone();
        let measure = move || {
            let (began, included) = (Instant::now(), meter.totals.lock().settled);
            // What cannot be measured keeps its estimate.
            let size = meter.walk().unwrap_or_else(|_| meter.used());
            let took = began.elapsed();
            *meter.last.lock() = Some(Measurement {
                size,
                included,
                began,
                took,
            });
        };
        // Fails only if the runtime is shutting down.
        let _ = on_disk_for(&self.tenant, measure).await;
    }

    fn walk(&self) -> io::Result<Size> {
        let mut total = Size::default();
        for dir in (self.dirs)() {
            match tree::size(&dir) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                size => total += size?,
            }
        }
        let open = self.open.lock().clone();
        let open = open
            .iter()
            .filter_map(|file| file.upgrade()?.metadata().ok());
        let unlinked = open.filter(|file| file.nlink() == 0);
        let unlinked: AHashMap<_, _> = unlinked
            .map(|file| (file.ino(), file.blocks() * 512))
            .collect();
        Ok(total
            + Size {
                bytes: unlinked.values().sum(),
                files: unlinked.len() as u64,
            })
    }
}
