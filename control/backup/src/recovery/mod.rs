//! The work of a restored server after its start: replacing the [`nodes`] that are gone, and returning [`volumes`] to nodes.

mod marker;
mod nodes;
mod objects;
mod volumes;

use std::path::Path;
use std::sync::OnceLock;
use std::time::Instant;

use euston_client::EventRecorder;

use crate::volume_source::VolumeSource;
pub(crate) use marker::Marker;
use nodes::LostNodes;
use objects::Objects;
use volumes::StagedVolumes;

pub struct Recovery {
    nodes: LostNodes,
    volumes: StagedVolumes,
}

impl Recovery {
    /// The work that a restore has left in the data directory `dir`.
    pub fn pending(dir: &Path, source: VolumeSource) -> anyhow::Result<Option<Self>> {
        let is_pending = |marker: &Marker| !marker.done || source.staged.exists();
        let Some(marker) = Marker::read(dir)?.filter(is_pending) else {
            return Ok(None);
        };
        let client = source.transfers.client().clone();
        let events = EventRecorder::new(client.clone(), "restore", None);
        let revision = marker.revision;
        let objects = Objects { client, revision };
        Ok(Some(Self {
            volumes: StagedVolumes {
                dir: source.staged,
                transfers: source.transfers,
                objects: objects.clone(),
                events: events.clone(),
            },
            nodes: LostNodes {
                dir: dir.to_owned(),
                marker,
                objects,
                events,
                started: Instant::now(),
            },
        }))
    }

    /// Returns when all is done.
    pub async fn run(self) {
        let pods_deleted = OnceLock::new();
        let nodes = async {
            self.nodes.run().await;
            pods_deleted.get_or_init(Instant::now);
        };
        tokio::join!(Box::pin(nodes), Box::pin(self.volumes.run(&pods_deleted)));
    }
}
