//! Producing an archive in a running server.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use euston_data_log::Subject;
use euston_images::{Algorithm, Digest, Registry};
use euston_tls::Authority;
use jiff::Timestamp;
use raft_store::{Backup, Store};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::archive;
use crate::archive::{Lost, Manifest, Writer};
use crate::location::CHUNK_BYTES;
use crate::transfer::CHUNKS_AHEAD;
use crate::volume_entries::Volume;
use crate::volume_source::VolumeSource;
use crate::volume_transfer::Chunks;

/// The parts of a server that a backup reads.
#[derive(Clone)]
pub struct Source {
    pub store: Store,
    pub data: euston_data_log::Service,
    pub images: Registry,
    pub authority: Arc<Authority>,
    /// The directory of the initial join tokens.
    pub tokens: PathBuf,
    pub volumes: VolumeSource,
}

impl Source {
    /// An archive of everything that was acknowledged before the call, produced as fast as it is read.
    pub async fn archive(&self, with_volumes: bool) -> anyhow::Result<Chunks> {
        // Before the snapshot: a store that is ahead of these files in a CA rotation can resume it.
        let ca = self.authority.export();
        let readable = self.store.read_index().await;
        readable.context("cannot read the store; a majority of the servers must be running")?;
        let mut blobs = self.images.retain_referenced().await?;
        let (snapshot, created) = (self.store.backup(), Timestamp::now());
        // The index is read on both sides of the snapshot, to cover concurrent pushes and deletions.
        blobs.extend(self.images.retain_referenced().await?);
        // A failure after the response has begun could not state its cause.
        let lost = self.take_lost(&mut blobs).await;
        let volumes = match with_volumes {
            true => (self.volumes.list().await).context("cannot list the claims")?,
            false => Vec::new(),
        };
        anyhow::ensure!(
            with_volumes || !self.data.is_created(),
            "this cluster has replicated databases, which your release of `euston` cannot back up; upgrade it"
        );
        let data = (self.data.backup().await).context("cannot read the databases")?;
        let only_sha256 = (blobs.iter()).all(|blob| blob.algorithm() == Algorithm::Sha256);
        let manifest = Manifest {
            format: if !lost.blobs.is_empty() {
                archive::FORMAT
            } else if volumes.is_empty() && data.is_none() && only_sha256 {
                1
            } else {
                2
            },
            created,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: self.cluster_id(),
            image_blobs: blobs.len(),
            databases: data.is_some(),
        };
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let source = self.clone();
        tokio::task::spawn_blocking(move || {
            let out = BufWriter::with_capacity(CHUNK_BYTES, ChannelWriter(&sender));
            let written = Writer::new(out, &manifest).and_then(|writer| {
                source.write(writer, &ca, (snapshot, data), (&blobs, &lost), volumes)
            });
            if let Err(error) = written {
                tracing::warn!(%error, "a backup was aborted");
                // The reader may be gone.
                let _ = sender.blocking_send(Err(error));
            }
        });
        Ok(Box::pin(ReceiverStream::new(chunks)))
    }

    /// Copies `blobs` to this server, and removes those from the set that no running server has intact.
    async fn take_lost(&self, blobs: &mut BTreeSet<Digest>) -> Lost {
        let mut lost = Vec::new();
        for digest in blobs.clone() {
            if let Err(error) = self.images.open_blob(digest).await {
                if lost.is_empty() {
                    tracing::warn!(%error, "a backup will lack an image");
                }
                blobs.remove(&digest);
                lost.push(digest);
            }
        }
        Lost {
            images: self.images.images_with(&lost),
            blobs: lost,
        }
    }

    pub fn cluster_id(&self) -> String {
        format!("{:x}", self.store.status().cluster_id)
    }

    fn write(
        &self,
        mut writer: Writer<impl Write>,
        ca: &[(&str, String)],
        (snapshot, data): (Backup, Option<Backup>),
        (blobs, lost): (&BTreeSet<Digest>, &Lost),
        volumes: Vec<Volume>,
    ) -> io::Result<()> {
        for (name, text) in ca {
            writer.add_bytes(&format!("pki/{name}"), text.as_bytes())?;
        }
        for name in archive::TOKENS {
            let token = euston_tls::files::read(&self.tokens.join(name));
            if let Some(token) = token.map_err(io::Error::other)? {
                writer.add_bytes(&format!("tokens/{name}"), token.as_bytes())?;
            }
        }
        for (index, piece) in snapshot.enumerate() {
            writer.add_bytes(&archive::piece(index), &piece?)?;
        }
        if let Some(data) = data {
            self.write_data(&mut writer, data)?;
        }
        for digest in blobs {
            let (file, size) = Handle::current().block_on(async {
                let (file, size) = self.images.open_blob(*digest).await?;
                io::Result::Ok((file.into_std().await, size))
            })?;
            writer.add(&archive::blob(digest), size, file)?;
        }
        if !lost.blobs.is_empty() {
            writer.add_bytes(archive::LOST, &serde_json::to_vec(lost)?)?;
        }
        self.volumes.write(&mut writer, volumes)?;
        writer.finish()
    }

    fn write_data(&self, writer: &mut Writer<impl Write>, mut data: Backup) -> io::Result<()> {
        for (index, piece) in data.by_ref().enumerate() {
            writer.add_bytes(&archive::data_piece(index), &piece?)?;
        }
        let damaged = self.data.damaged_in(&data).map_err(io::Error::other)?;
        let lines = damaged.iter().map(|subject| match subject {
            Subject::Database(name) => format!("{name}\n"),
            _ => "events\n".to_owned(),
        });
        match damaged.is_empty() {
            true => Ok(()),
            false => writer.add_bytes(archive::DAMAGED, lines.collect::<String>().as_bytes()),
        }
    }
}

struct ChannelWriter<'a>(&'a mpsc::Sender<io::Result<Bytes>>);

impl Write for ChannelWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::Error::other("the receiver has stopped reading"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
