//! Export and import of a whole blob store, in the format of [`crate::blob_archive`].

use std::collections::BTreeSet;
use std::io::{self, BufWriter, ErrorKind, Read, Write};

use bytes::Bytes;
use euston_data::log::{CHUNK_BYTES, ObjectName};
use euston_data::{Error, Kind, Name};
use futures::{StreamExt, stream};
use raft_store::{FileOp, Store};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::Service;
use crate::blob_archive::{self, Entry, Writer};
use crate::decide::staging::{self, Step};
use crate::decide::{self, Transaction, deleted};
use crate::log;
use crate::records::{self, Object};
use crate::transfer::{Content, STALL_MAX, read_error};

/// Entries in one transaction of an import.
const STEP_ENTRIES: usize = 64;

impl Service {
    /// Each object that exists during the whole export is in it, in one of its versions.
    pub async fn export_blobs(&self, name: &Name) -> Result<Content, Error> {
        let (store, name) = (self.store().await?, name.clone());
        let list = |tx: &mut Transaction| {
            decide::existing(tx, &name, Kind::Blobs).and_then(|_| staging::list(tx, &name))
        };
        let entries = log::read(&store, list).await?;
        let (sender, mut chunks) = mpsc::channel(1);
        tokio::task::spawn_blocking(move || {
            let written = write(
                &store,
                &name,
                entries,
                &mut BufWriter::with_capacity(CHUNK_BYTES / 4, Chunks(&sender)),
            );
            if let Err(error) = written {
                // The reader may be gone.
                drop(sender.blocking_send(Err(read_error(&name)(error))));
            }
        });
        Ok(stream::poll_fn(move |context| chunks.poll_recv(context)).boxed())
    }

    /// Creates or replaces a blob store once the whole archive has arrived. Its former content counts as deleted.
    pub async fn import_blobs(
        &self,
        name: &Name,
        may_replace: bool,
        content: Content,
    ) -> Result<(), Error> {
        let (store, id) = (self.create_log().await?, rand::random());
        self.check_history().await?;
        let imported = async {
            self.stage(&store, (name, id), content).await?;
            let staged = self
                .deleted(Some(name.namespace()))
                .await?
                .into_iter()
                .find(|one| one.id == id);
            let staged = staged
                .ok_or_else(|| Error::Full("the import was erased before it took effect".into()))?;
            self.undelete(&staged, name, may_replace).await
        };
        let result = Box::pin(imported).await;
        // If this fails too, it expires.
        while result.is_err()
            && log::update(&store, |tx| deleted::erase(tx, name, id)).await == Ok(true)
        {}
        result
    }

    async fn stage(
        &self,
        store: &Store,
        (name, id): (&Name, u64),
        content: Content,
    ) -> Result<(), Error> {
        let origin = self.0.catalog.origin(name).await?;
        let content = stream::try_unfold(content, |mut content| async move {
            let next = timeout(STALL_MAX, content.next())
                .await
                .map_err(|_| io::Error::other("the upload has stalled"))?;
            io::Result::Ok(
                next.transpose()
                    .map_err(io::Error::other)?
                    .map(|chunk| (chunk, content)),
            )
        });
        let mut input = SyncIoBridge::new(StreamReader::new(content.boxed()));
        let (sender, mut steps) = mpsc::channel(1);
        let reader = tokio::task::spawn_blocking(move || split(&mut input, &sender));
        while let Some(step) = steps.recv().await {
            let capacity = self.capacity(store, name).await?;
            let stage = |tx: &mut Transaction| {
                staging::stage(tx, (name, id), &step, &origin.namespace_uid, &capacity)
            };
            // Once more, so that a change of the leader does not fail a long import.
            match log::update(store, stage).await {
                Err(error) if error.is_transient() => log::update(store, stage).await?,
                staged => staged?,
            }
        }
        let read = reader.await.unwrap_or_else(|panic| Err(panic.into()));
        read.map_err(|error| Error::Invalid(format!("cannot read the archive: {error}")))
    }
}

fn write(
    store: &Store,
    name: &Name,
    entries: Vec<(Entry, Bytes)>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let open = |file: &[u8]| store.open_file(records::file_id(file).map_err(io::Error::other)?);
    let mut writer = Writer(out);
    for (entry, file) in entries {
        let Some(object) = entry.object.clone() else {
            writer.add(&entry, &mut io::empty())?;
            continue;
        };
        match open(&file) {
            // It was replaced or deleted since the listing.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let key = records::object(
                    name,
                    &ObjectName {
                        container: entry.container.clone(),
                        object,
                    },
                );
                let now = log::read_local(store, |tx| {
                    decide::existing(tx, name, Kind::Blobs).and_then(|_| tx.get(key.clone()))
                });
                if let Some(Object {
                    created_at,
                    size,
                    file,
                }) = now.map_err(io::Error::other)?
                {
                    writer.add(
                        &Entry {
                            created_at,
                            size,
                            ..entry
                        },
                        &mut open(&file)?,
                    )?;
                }
            }
            content => writer.add(&entry, &mut content?)?,
        }
    }
    writer.finish()
}

struct Chunks<'a>(&'a mpsc::Sender<Result<Bytes, Error>>);

impl Write for Chunks<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len())
            .map_err(|_| ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Divides an archive into steps. The last is sent only if the archive is whole.
fn split(input: &mut dyn Read, steps: &mpsc::Sender<Step>) -> io::Result<()> {
    let send = |step: &mut Step| {
        let next = Step {
            before: step.after(),
            ..Step::default()
        };
        steps
            .blocking_send(std::mem::replace(step, next))
            .map_err(|_| io::Error::from(ErrorKind::BrokenPipe))
    };
    let (mut step, mut seen) = (Step::default(), BTreeSet::new());
    blob_archive::read(input, &mut |entry, content| {
        if step.entries.len() >= STEP_ENTRIES {
            send(&mut step)?;
        }
        if seen.insert((entry.container.clone(), None)) {
            step.entries.push((
                Entry {
                    object: None,
                    ..entry.clone()
                },
                Bytes::new(),
            ));
        }
        let Some(object) = &entry.object else {
            return Ok(());
        };
        if !seen.insert((entry.container.clone(), Some(object.clone()))) {
            return Err(io::Error::other(format!(
                "it has the object {object:?} twice"
            )));
        }
        let (file, size, mut offset) = (records::random_id(), entry.size, 0);
        let id = records::file_id(&file).map_err(io::Error::other)?;
        step.entries.push((entry, file));
        loop {
            let length = (size - offset).min((CHUNK_BYTES - step.bytes) as u64);
            let mut data = vec![0; length as usize];
            content.read_exact(&mut data)?;
            step.bytes += data.len();
            step.writes.push(FileOp::Write(id, offset, data.into()));
            offset += length;
            if offset == size {
                return Ok(());
            }
            send(&mut step)?;
        }
    })?;
    step.is_last = true;
    send(&mut step)
}
