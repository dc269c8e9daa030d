//! Replicates blobs to a majority of servers before the index refers to them.

use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use tokio_util::io::ReaderStream;

use super::{Copies, majority, within};
use crate::Digest;
use crate::registry::blobs::READ_BYTES;
use crate::registry::peers::PeerError;

/// Too few servers have the blobs.
#[derive(Debug, thiserror::Error)]
#[error("{have} of {servers} servers have the image's content and {needed} are needed: {failed}")]
pub(in crate::registry) struct TooFew {
    have: usize,
    servers: usize,
    needed: usize,
    failed: String,
}

impl Copies {
    /// Returns once a majority of servers has each of these blobs and keeps it for the grace
    /// period. This server must have them all. The caller applies a timeout. Transfers to the
    /// remaining servers are then cancelled; those fetch the blobs once the index refers to them.
    pub(in crate::registry) async fn spread(&self, digests: &[Digest]) -> Result<(), TooFew> {
        let peers = self.peers.list();
        let servers = peers.len() + 1;
        let needed = majority(servers);
        let mut under_way: FuturesUnordered<_> = peers
            .iter()
            .map(|peer| async move { (peer, self.give(peer, digests).await) })
            .collect();
        let (mut have, mut failed) = (1, Vec::new());
        while have < needed {
            if have + under_way.len() < needed {
                return Err(TooFew {
                    have,
                    servers,
                    needed,
                    failed: failed.join("; "),
                });
            }
            match under_way.next().await {
                Some((_, Ok(()))) => have += 1,
                Some((peer, Err(e))) => failed.push(format!("{peer}: {e}")),
                None => {}
            }
        }
        Ok(())
    }

    /// Sends a server those of the blobs that it lacks.
    async fn give(&self, peer: &str, digests: &[Digest]) -> Result<(), PeerError> {
        let disk = |e| PeerError::new(format!("a blob cannot be read here: {e}"));
        for digest in digests {
            let opened = self.blobs.open_blob(digest).await.map_err(disk)?;
            let Some((file, size)) = opened else {
                return Err(PeerError::new(format!(
                    "{digest} was removed from this server"
                )));
            };
            let asked = self.peers.has(peer, *digest);
            if within(self.limits.sibling_idle, asked).await? == Some(size) {
                continue;
            }
            let content = ReaderStream::with_capacity(file, READ_BYTES).map_err(disk);
            let offered = self.peers.offer(peer, *digest, size, content.boxed());
            within(self.transfer_max(size), offered).await?;
        }
        Ok(())
    }
}
