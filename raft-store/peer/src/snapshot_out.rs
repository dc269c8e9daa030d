//! A snapshot on its way to another member, on a connection of its own, so that frames do not wait behind it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::Stream;
use parking_lot::Mutex;
use raft_store::SnapshotOut;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::address::{Address, URLS_MAX};
use crate::config::PeerConfig;
use crate::link::Link;
use crate::network::Network;
use crate::peer::Peer;
use crate::proto::snapshot_request::What;
use crate::proto::{SnapshotBegin, SnapshotEnd, SnapshotRequest};
use crate::queue::BATCH_BYTES;
use crate::unreachable::UnreachableReason;

/// Chunks between the thread that reads them and the connection: one is sent while the next is read.
const CHUNKS_WAITING: usize = 2;
/// The largest header.
pub(crate) const HEADER_BYTES_MAX: usize = 1 << 20;

/// Starts sending, and reports the result to `done`.
pub(crate) fn start(
    network: &Arc<Network>,
    peer: Option<Arc<Peer>>,
    snapshot: SnapshotOut,
    done: Box<dyn FnOnce(bool) + Send>,
) {
    let done = Done(Some(done));
    // Claimed before spawning, so that of two calls it is the second that fails.
    let way = peer.and_then(SnapshotPermit::take);
    let shared = Arc::clone(network);
    network.spawn(async move {
        // A snapshot is in progress, or the peer is unknown. Dropping `done` reports the failure.
        let Some(way) = way else {
            return;
        };
        let taken = run(&shared, &way.0, snapshot).await;
        drop(way);
        done.tell(taken);
    });
}

/// Sends the snapshot and logs the result. Returns whether it was accepted.
async fn run(network: &Arc<Network>, peer: &Arc<Peer>, snapshot: SnapshotOut) -> bool {
    let member = network.name_of(peer.id);
    let begun = Instant::now();
    let bytes_about = snapshot.bytes_about;
    tracing::info!(member, bytes_about, "sending a snapshot");
    let sending = send(network, peer, snapshot);
    match peer.stop.run_until_cancelled(sending).await {
        Some(Ok(())) => {
            peer.sent.snapshots.add(1);
            tracing::info!(member, took = ?begun.elapsed(), "a snapshot was sent and accepted");
            return true;
        }
        Some(Err(trouble)) => tracing::warn!(member, "failed to send a snapshot: {trouble}"),
        None => tracing::debug!(member, "a snapshot transfer was cancelled"),
    }
    peer.sent.snapshots_failed.add(1);
    false
}

/// Calls the callback exactly once; with `false` if it is dropped first.
struct Done(Option<Box<dyn FnOnce(bool) + Send>>);

impl Done {
    fn tell(mut self, whether: bool) {
        if let Some(done) = self.0.take() {
            done(whether);
        }
    }
}

impl Drop for Done {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(false);
        }
    }
}

/// The exclusive right to send a snapshot to a member.
struct SnapshotPermit(Arc<Peer>);

impl SnapshotPermit {
    fn take(peer: Arc<Peer>) -> Option<Self> {
        let was_taken = peer.snapshot.swap(true, Relaxed);
        (!was_taken).then(|| Self(peer))
    }
}

impl Drop for SnapshotPermit {
    fn drop(&mut self) {
        self.0.snapshot.store(false, Relaxed);
    }
}

async fn send(
    network: &Arc<Network>,
    peer: &Arc<Peer>,
    snapshot: SnapshotOut,
) -> Result<(), UnreachableReason> {
    let header_bytes = snapshot.header.len();
    if header_bytes > HEADER_BYTES_MAX {
        return Err(UnreachableReason::Broken(format!(
            "its header has {header_bytes} bytes; the limit is {HEADER_BYTES_MAX}"
        )));
    }
    let Some(inbox) = network.inbox().await else {
        return Err(UnreachableReason::Away(
            "the peer transport has shut down".to_owned(),
        ));
    };
    let urls = peer.urls.borrow().clone();
    let link = connect_to_any(&urls, &network.config).await?;
    let begin = SnapshotBegin {
        handshake: Some(network.handshake(&inbox, peer.id)),
        header: snapshot.header,
        bytes_about: snapshot.bytes_about,
    };
    let (chunks, receiver) = mpsc::channel(CHUNKS_WAITING);
    let progress = Arc::new(Progress::new());
    tokio::task::spawn_blocking(move || read(snapshot.body, &chunks));
    let outgoing = Outgoing {
        begin: Some(begin),
        chunks: receiver,
        progress: Arc::clone(&progress),
    };
    let mut client = link.client();
    let result = tokio::select! {
        answer = client.snapshot(outgoing) => match answer {
            Ok(_) => Ok(()),
            Err(status) => Err(UnreachableReason::of_status(&status)),
        },
        stalled = progress.stalled(&network.config) => Err(UnreachableReason::Silent(stalled)),
    };
    // A local failure explains the other side's error, so it takes precedence.
    let failed = progress.failed.lock().take();
    match failed {
        Some(error) => Err(UnreachableReason::Broken(format!(
            "reading it failed: {error}"
        ))),
        None => result,
    }
}

async fn connect_to_any(urls: &[String], config: &PeerConfig) -> Result<Link, UnreachableReason> {
    let mut last = UnreachableReason::Url("none is known".to_owned());
    for url in urls.iter().take(URLS_MAX) {
        let connected = match Address::parse(url, config.tls.is_some()) {
            Ok(address) => Link::connect(&address, config).await,
            Err(why) => Err(UnreachableReason::Url(why)),
        };
        match connected {
            Ok(link) => return Ok(link),
            Err(trouble) => last = trouble,
        }
    }
    Err(last)
}

/// Reads chunks as fast as they are taken. Runs on a thread that may block.
fn read(
    body: Box<dyn Iterator<Item = io::Result<Bytes>> + Send>,
    chunks: &mpsc::Sender<io::Result<What>>,
) {
    let mut bytes = 0;
    for chunk in body {
        let mut chunk = match chunk {
            Ok(chunk) => chunk,
            Err(error) => {
                // Fails if the transfer was cancelled.
                let _ = chunks.blocking_send(Err(error));
                return;
            }
        };
        bytes += chunk.len() as u64;
        while !chunk.is_empty() {
            let piece = chunk.split_to(chunk.len().min(BATCH_BYTES));
            if chunks.blocking_send(Ok(What::Chunk(piece))).is_err() {
                return;
            }
        }
    }
    let _ = chunks.blocking_send(Ok(What::End(SnapshotEnd { bytes })));
}

/// The progress of a transfer.
struct Progress {
    moved_at: Mutex<Instant>,
    /// The end went out: the receiver is checking and syncing.
    ended: AtomicBool,
    failed: Mutex<Option<io::Error>>,
}

impl Progress {
    fn new() -> Self {
        Self {
            moved_at: Mutex::new(Instant::now()),
            ended: AtomicBool::new(false),
            failed: Mutex::new(None),
        }
    }

    /// Resolves when the transfer has stalled for too long.
    async fn stalled(&self, config: &PeerConfig) -> Duration {
        loop {
            let limit = if self.ended.load(Relaxed) {
                config.snapshot_finish_max
            } else {
                config.snapshot_stall_max
            };
            let still = self.moved_at.lock().elapsed();
            if still >= limit {
                return limit;
            }
            sleep(limit - still).await;
        }
    }
}

/// The messages of a snapshot. HTTP/2's flow control asks for the next when there is room.
struct Outgoing {
    begin: Option<SnapshotBegin>,
    chunks: mpsc::Receiver<io::Result<What>>,
    progress: Arc<Progress>,
}

impl Stream for Outgoing {
    type Item = SnapshotRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let what = if let Some(begin) = self.begin.take() {
            What::Begin(begin)
        } else {
            match ready!(self.chunks.poll_recv(context)) {
                Some(Ok(what)) => what,
                Some(Err(error)) => {
                    // Without the end marker, the receiver discards the snapshot.
                    *self.progress.failed.lock() = Some(error);
                    return Poll::Ready(None);
                }
                None => return Poll::Ready(None),
            }
        };
        *self.progress.moved_at.lock() = Instant::now();
        if matches!(what, What::End(_)) {
            self.progress.ended.store(true, Relaxed);
        }
        Poll::Ready(Some(SnapshotRequest { what: Some(what) }))
    }
}
