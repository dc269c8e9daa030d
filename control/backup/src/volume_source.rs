//! Streaming the claims' files from their nodes into an archive.

use std::collections::HashMap;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use euston_api::local_path::{Directory, is_ephemeral, is_excluded_from_backups};
use euston_api::volumes::is_for;
use euston_client::Api;
use euston_machine::describe;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use kube::api::ListParams;
use tokio::runtime::Handle;
use tokio_util::io::ReaderStream;

use crate::archive::Writer;
use crate::location::CHUNK_BYTES;
use crate::volume_entries;
use crate::volume_entries::{State, Volume};
use crate::volume_transfer::{Chunks, Transfers};

const PIECE_BYTES: usize = 1 << 20;
/// A smaller piece is written after this time, so that the archive's reader sees progress.
const PIECE_DELAY_MAX: Duration = Duration::from_secs(2);
/// After a failure that took this long, the node's other volumes are not tried.
const SLOW_FAILURE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct VolumeSource {
    pub transfers: Transfers,
    /// See [`volume_entries::STAGED`].
    pub(crate) staged: PathBuf,
}

impl VolumeSource {
    pub fn new(transfers: Transfers, data_dir: &std::path::Path) -> Self {
        let staged = data_dir.join(volume_entries::STAGED);
        Self { transfers, staged }
    }

    /// The bound claims, apart from those of ephemeral volumes.
    pub async fn list(&self) -> anyhow::Result<Vec<Volume>> {
        let (client, all) = (self.transfers.client(), ListParams::default());
        let claims = Api::<PersistentVolumeClaim>::all(client.clone())
            .list(&all)
            .await?;
        let volumes = Api::<PersistentVolume>::all(client.clone())
            .list(&all)
            .await?;
        let volumes: HashMap<_, _> = volumes
            .items
            .iter()
            .map(|one| (one.name_any(), one))
            .collect();
        let describe = |claim: &PersistentVolumeClaim| {
            let volume = volumes.get(claim.spec.as_ref()?.volume_name.as_ref()?)?;
            let state = match Directory::of(volume) {
                _ if is_ephemeral(claim) || !is_for(volume, claim) => return None,
                _ if is_excluded_from_backups(claim) => State::Excluded,
                None => State::External,
                Some(_) => State::Saved,
            };
            Some(Volume {
                namespace: claim.namespace()?,
                claim: claim.name_any(),
                volume: volume.name_any(),
                state,
                reason: None,
            })
        };
        Ok(claims.items.iter().filter_map(describe).collect())
    }

    /// Blocks. A volume that cannot be read is recorded as missing; only the output's failure is an error.
    pub(crate) fn write(
        &self,
        writer: &mut Writer<impl Write>,
        volumes: Vec<Volume>,
    ) -> io::Result<()> {
        let (runtime, mut unreachable) = (Handle::current(), HashMap::new());
        for (number, mut volume) in volumes.into_iter().enumerate() {
            let mut files = None;
            if volume.state == State::Saved {
                writer.flush()?;
                match runtime.block_on(Box::pin(self.open(&volume.volume, &mut unreachable))) {
                    Ok(chunks) => files = Some(chunks),
                    Err(error) => {
                        volume.state = State::Missing;
                        volume.reason = Some(describe::sentence(&error));
                    }
                }
            }
            let description = serde_json::to_vec(&volume)?;
            writer.add_bytes(&volume_entries::description(number), &description)?;
            if let Some(chunks) = files {
                write_pieces(writer, number, chunks)?;
            }
        }
        Ok(())
    }

    /// `unreachable` has the last slow failure of each node.
    async fn open(
        &self,
        name: &str,
        unreachable: &mut HashMap<String, String>,
    ) -> anyhow::Result<Chunks> {
        // Read again: it may have moved since the backup began.
        let volume = Api::all(self.transfers.client().clone())
            .get_opt(name)
            .await?;
        let volume: PersistentVolume = volume.context("it was deleted during the backup")?;
        let node = Directory::of(&volume)
            .map(|one| one.node)
            .unwrap_or_default();
        let started = Instant::now();
        let exported = match unreachable.get(&node) {
            Some(why) => Err(anyhow!("{why}")),
            None => self.transfers.export(&volume, false).await,
        };
        let Err(error) = exported else {
            return exported;
        };
        if started.elapsed() >= SLOW_FAILURE {
            unreachable.insert(node, describe::sentence(&error));
        }
        let staged = tokio::fs::File::open(self.staged.join(name)).await;
        let staged = staged.map_err(|_| error)?;
        Ok(ReaderStream::with_capacity(staged, CHUNK_BYTES).boxed())
    }
}

fn write_pieces(
    writer: &mut Writer<impl Write>,
    number: usize,
    mut chunks: Chunks,
) -> io::Result<()> {
    let mut piece = Vec::new();
    for index in 0.. {
        writer.flush()?;
        let (started, mut has_ended) = (Instant::now(), false);
        while !has_ended && piece.len() < PIECE_BYTES && started.elapsed() < PIECE_DELAY_MAX {
            match Handle::current().block_on(chunks.next()) {
                Some(Ok(chunk)) => piece.extend_from_slice(&chunk),
                Some(Err(error)) => {
                    let why = error.to_string();
                    return writer.add_bytes(&volume_entries::error(number), why.as_bytes());
                }
                None => has_ended = true,
            }
        }
        writer.add_bytes(&volume_entries::piece(number, index), &piece)?;
        piece.clear();
        if has_ended {
            break;
        }
    }
    Ok(())
}
