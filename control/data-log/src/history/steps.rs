//! Performs the steps that [`super::plan`] decides.

use std::io::{self, Read, Seek};
use std::path::Path;

use bytes::Bytes;
use euston_data::log::Append;
use euston_data::{Error, Kind, Name};
use raft_store::Store;
use tokio::sync::mpsc;

use super::past::{self, read_error};
use super::plan::Step;
use super::survey::{Item, Removal};
use crate::decide::{Capacity, history, uploads};
use crate::log::{self, blocking};
use crate::records;
use crate::records::history::{Head, Segment};
use crate::undo::{Files, Rewrite};

/// Without space for a rewrite, it drops the oldest segment instead.
pub(crate) async fn perform(
    store: &Store,
    (item, head): (&Item, &Head),
    step: Step,
    capacity: &Capacity,
) -> Result<(), Error> {
    let (name, segments) = (&item.name, &item.history.segments);
    let trim = || {
        (
            Removal::Trim(segments[0].file.clone()),
            "early, for lack of space",
        )
    };
    let (removal, why) = match step {
        Step::Expire(last) => (
            Removal::Expire(segments[last].file.clone()),
            "after its retention time",
        ),
        Step::Trim => trim(),
        Step::Truncate => return item.remove(store, &Removal::Truncate).await.map(drop),
        Step::Close => return log::update(store, |tx| history::close(tx, name)).await,
        Step::Rewrite(job, range) => {
            let rewrite = Rewrite {
                segments: segments.clone(),
                next_from: item.history.start_of(range.end, head),
                format: log::read_local(store, |tx| history::format(tx))?,
                range,
                job,
            };
            match replace(store, item, rewrite, capacity).await {
                Err(Error::Full(_)) => trim(),
                result => return result,
            }
        }
    };
    item.remove(store, &removal).await?;
    tracing::info!(database = %name, "erased history {why}");
    Ok(())
}

struct Stored(Store, mpsc::Sender<Append>);

impl Files for Stored {
    fn open(&self, segment: &Segment) -> io::Result<impl Read + Seek> {
        match self.1.is_closed() {
            true => Err(io::ErrorKind::BrokenPipe.into()),
            false => past::open(&self.0, segment),
        }
    }

    fn append(&self, part: Append) -> io::Result<()> {
        self.1.blocking_send(part).map_err(io::Error::other)
    }

    fn scratch_dir(&self) -> &Path {
        &self.0.config().data_dir
    }
}

async fn replace(
    store: &Store,
    item: &Item,
    rewrite: Rewrite,
    capacity: &Capacity,
) -> Result<(), Error> {
    let (name, old, mut begun) = (&item.name, rewrite.old().to_vec(), Vec::new());
    let (sender, parts) = mpsc::channel(1);
    let files = Stored(store.clone(), sender);
    let (new, uploaded) = tokio::join!(
        blocking(move || rewrite.run(&files)),
        upload(store, (name, capacity), parts, &mut begun)
    );
    let result = match uploaded.and(new.map_err(|error| read_error(name, error))) {
        Ok(new) => log::update(store, |tx| history::rewrite(tx, name, item.id, &old, &new)).await,
        Err(error) => Err(error),
    };
    if result.is_err() {
        let keys = || begun.iter().map(|file| records::upload(name, file));
        log::update(store, |tx| {
            keys().try_for_each(|key| uploads::abort(tx, key, |_| false))
        })
        .await?;
    }
    result
}

/// Lists the uploads in `begun` also if it fails.
async fn upload(
    store: &Store,
    (name, capacity): (&Name, &Capacity),
    mut parts: mpsc::Receiver<Append>,
    begun: &mut Vec<Bytes>,
) -> Result<(), Error> {
    while let Some(part) = parts.recv().await {
        if part.offset == 0 {
            begun.push(part.upload.clone());
            log::update(store, |tx| {
                uploads::begin(tx, name, &part.upload, Kind::SQLite)
            })
            .await?;
        }
        log::update(store, |tx| uploads::append(tx, name, &part, capacity)).await?;
    }
    Ok(())
}
