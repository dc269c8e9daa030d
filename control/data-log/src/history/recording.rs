//! Reads what a commit is about to overwrite. Its transaction then carries those bytes, so applying it reads no file.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use euston_data::{Error, Name};
use raft_store::Store;

use crate::catalog::Retention;
use crate::decide::Transaction;
use crate::decide::history::{Change, Images, Recorded, Recorder, Saved};
use crate::health::Subject;
use crate::undo::Difference;
use crate::{damage, log, records};

/// Each further attempt follows another change of the database's record.
const ATTEMPTS_MAX: usize = 16;
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

pub(crate) fn micros(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_micros().try_into().unwrap_or(u64::MAX)
}

pub(crate) fn time(micros: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(micros)
}

pub(crate) fn change(retention: Option<Retention>, now: u64) -> Change {
    Change {
        retention,
        now,
        id: rand::random(),
        file: records::random_id(),
    }
}

/// What this server has saved for the databases with recent commits.
#[derive(Default)]
pub(crate) struct Recent(Mutex<HashMap<Name, (Instant, Saved)>>);

impl Recent {
    fn lock(&self) -> MutexGuard<'_, HashMap<Name, (Instant, Saved)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn take(&self, name: &Name) -> Saved {
        let mut all = self.lock();
        let found = all.remove(name).map(|(_, saved)| saved);
        found.unwrap_or_else(|| {
            all.retain(|_, (at, _)| at.elapsed() < REMEMBERED_FOR);
            Saved::default()
        })
    }

    pub(crate) fn put(&self, name: &Name, saved: Saved) {
        self.lock().insert(name.clone(), (Instant::now(), saved));
    }
}

/// As [`log::update`], for a decision that writes to a database's file.
pub(crate) async fn update<T>(
    store: &Store,
    name: &Name,
    change: Change,
    saved: &mut Saved,
    decide: impl Fn(&mut Transaction, &mut Recorder) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut images = Images::default();
    // After a start, the files are complete only behind a barrier.
    let mut needs_barrier = saved.point == Saved::default().point;
    for attempt in 0..ATTEMPTS_MAX {
        let run = |tx: &mut Transaction| {
            let mut recorder = Recorder {
                change: &change,
                images: &images,
                saved,
                outcome: Recorded::Nothing,
            };
            let value = decide(tx, &mut recorder)?;
            if let Recorded::Needs(..) = recorder.outcome {
                tx.discard();
            }
            Ok((value, recorder.outcome))
        };
        // Spares the barrier that follows a decision without changes.
        let (value, outcome) = match (attempt == 0).then(|| log::read_local(store, run)) {
            Some(Ok(found @ (_, Recorded::Needs(..)))) => found,
            _ => log::update(store, run).await?,
        };
        let (of, writes, format) = match outcome {
            Recorded::Nothing => return Ok(value),
            Recorded::Needs(of, writes, format) => (of, writes, format),
            Recorded::Saved(point, costs) => {
                saved.add(point, costs);
                return Ok(value);
            }
        };
        if std::mem::take(&mut needs_barrier) {
            log::barrier(store).await?;
        }
        let (reader, file) = (store.clone(), records::file_id(&of.file)?);
        let read =
            log::blocking(move || Difference::read(reader.open_file(file)?, &writes, format)).await;
        let difference = match read
            .map_err(|error| damage::read_error(Subject::Database(name.clone()), error))
        {
            Ok(difference) => Some(difference),
            // The file may have been replaced.
            Err(_) if attempt == 0 => continue,
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "discarding the history of {name}");
                None
            }
        };
        images = Images { of, difference };
    }
    Err(Error::Unavailable(
        "the database has too many concurrent changes".into(),
    ))
}
