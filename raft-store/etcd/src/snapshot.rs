//! Streams a snapshot as etcd does: blobs, then a checksum.
//!
//! The bytes are an etcd database followed by its SHA-256. `etcdctl snapshot save` detects the
//! checksum by the file's length, which must be 32 more than a multiple of 512. Database pages
//! always add up to such a multiple.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use raft_store::Backup;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use tonic::Status;

use crate::context::Context;
use crate::etcdserverpb::SnapshotResponse;

/// Blobs that wait to be sent, each about 1 MiB.
const BLOBS_MAX: usize = 2;
/// A client that reads nothing for this long is dropped, because its snapshot is held in memory.
const STALL_MAX: Duration = Duration::from_secs(60);

type Sender = mpsc::Sender<Result<SnapshotResponse, Status>>;

/// Starts to send. A thread that may block makes the blobs, only as fast as they are taken.
pub(crate) fn send(
    context: Arc<Context>,
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<SnapshotResponse, Status>> + Send + 'static {
    let (sender, mut blobs) = mpsc::channel(BLOBS_MAX);
    let runtime = Handle::current();
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let sending = Sending {
            remaining: 0,
            runtime,
            sender,
            context,
        };
        sending.run();
    });
    futures::stream::poll_fn(move |task| blobs.poll_recv(task))
}

struct Sending {
    /// About how much is left.
    remaining: u64,
    runtime: Handle,
    sender: Sender,
    context: Arc<Context>,
}

impl Sending {
    fn run(mut self) {
        let backup = self.context.store.backup_for_etcd();
        self.remaining = backup.bytes_about();
        if let Err(error) = self.send_all(backup) {
            tracing::warn!(%error, "a snapshot transfer was incomplete");
            // Fails if the client has disconnected, which is then the cause.
            let _ = self.sender.try_send(Err(Status::unavailable(format!(
                "the snapshot transfer was interrupted: {error}"
            ))));
        }
    }

    fn send_all(&mut self, backup: Backup) -> io::Result<()> {
        let mut digest = Sha256::new();
        for chunk in backup {
            let chunk = chunk?;
            digest.update(&chunk);
            self.blob(chunk, false)?;
        }
        self.blob(digest.finalize().to_vec().into(), true)
    }

    fn blob(&mut self, blob: Bytes, last: bool) -> io::Result<()> {
        // The remaining size is an estimate, but 0 is reserved for the end.
        self.remaining = self.remaining.saturating_sub(blob.len() as u64).max(1);
        let response = SnapshotResponse {
            header: Some(self.context.header_now()),
            remaining_bytes: if last { 0 } else { self.remaining },
            blob,
        };
        let sent = self
            .runtime
            .block_on(timeout(STALL_MAX, self.sender.send(Ok(response))));
        match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(io::Error::from(io::ErrorKind::ConnectionAborted)),
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("the client read no data for {STALL_MAX:?}"),
            )),
        }
    }
}
