//! Requests intact blocks of files from other members, and serves their requests.
//!
//! The responder passes a read barrier before it reads, and the requester one after the response. So the blocks are of a log
//! position that the requester has passed during the exchange.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::files::{BLOCK_BYTES, BlockSource, CHUNK_BLOCKS, Copies};
use super::frame::{Frame, Repair};
use super::{Files, Request, Requests, Shared};
use crate::file::FileId;
use crate::transport::Transport;

/// The feature level of the first version that responds.
const SINCE_FEATURE_LEVEL: u32 = 6;
/// Requests that are served at a time, and barriers in the member's queue. Each member sends one request at a time.
const CONCURRENCY: usize = 32;
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
const FETCH_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a fetch waits for members that do not respond, as they may have just started.
const MEMBER_WAIT: Duration = Duration::from_secs(2);
/// After such a wait has failed, fetches skip it for this long.
const MEMBER_WAIT_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct Exchange {
    shared: Arc<Shared>,
    files: Arc<Files>,
    requests: Requests,
    transport: Arc<dyn Transport>,
    runtime: Handle,
    serving: Arc<Semaphore>,
    barriers: Arc<Semaphore>,
    /// The ID of the request in flight.
    pending: Mutex<Option<(u64, oneshot::Sender<Repair>)>>,
    next_wait: Mutex<Instant>,
}

impl BlockSource for Weak<Exchange> {
    fn fetch(&self, file: FileId, blocks: Vec<u64>) -> io::Result<Copies> {
        let exchange = self.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let (sender, fetched) = mpsc::sync_channel(1);
        let task = exchange.runtime.clone().spawn(async move {
            if let Some(copies) = exchange.fetch(file, blocks).await {
                drop(sender.send(copies));
            }
        });
        let fetched = fetched.recv_timeout(FETCH_TIMEOUT);
        task.abort();
        fetched.map_err(io::Error::other)
    }
}

impl Exchange {
    /// Repairs `files` until it is dropped.
    pub(super) fn start(
        shared: &Arc<Shared>,
        files: &Arc<Files>,
        requests: Requests,
        transport: Arc<dyn Transport>,
        runtime: Handle,
    ) -> Arc<Self> {
        let exchange = Arc::new(Self {
            shared: shared.clone(),
            files: files.clone(),
            requests,
            transport,
            runtime,
            serving: Arc::new(Semaphore::new(CONCURRENCY)),
            barriers: Arc::new(Semaphore::new(CONCURRENCY)),
            pending: Mutex::default(),
            next_wait: Mutex::new(Instant::now()),
        });
        files
            .source
            .get_or_init(|| Box::new(Arc::downgrade(&exchange)));
        exchange
    }

    pub(super) fn receive(self: &Arc<Self>, from: u64, message: Repair) {
        let Ok(file) = message.file[..].try_into().map(u128::from_be_bytes) else {
            self.files
                .received_bytes
                .fetch_add(message.encoded_len() as u64, Relaxed);
            if let Some((_, reply)) = self.pending.lock().take_if(|(id, _)| *id == message.id) {
                drop(reply.send(message));
            }
            return;
        };
        let (Ok(permit), exchange) = (self.serving.clone().try_acquire_owned(), self.clone())
        else {
            return;
        };
        self.runtime.spawn(async move {
            let copies = exchange.serve(FileId(file), message.wanted).await;
            let Copies { blocks, is_final } = copies.unwrap_or_default();
            exchange.send(
                from,
                Repair {
                    id: message.id,
                    blocks,
                    is_final,
                    ..Repair::default()
                },
            );
            drop(permit);
        });
    }

    async fn serve(&self, file: FileId, wanted: Vec<u64>) -> Option<Copies> {
        if wanted.len() as u64 > CHUNK_BLOCKS {
            return None;
        }
        self.barrier().await?;
        let files = self.files.clone();
        tokio::task::spawn_blocking(move || files.copies(file, &wanted))
            .await
            .ok()?
            .ok()
    }

    /// Asks one member after another for the blocks that are still missing, so that each is transferred once.
    async fn fetch(&self, file: FileId, mut wanted: Vec<u64>) -> Option<Copies> {
        let (began, mut copies) = (Instant::now(), Copies::default());
        let may_wait = began >= *self.next_wait.lock();
        let mut left = self.shared.state.read().members();
        left.retain(|member| member.id != self.shared.member_id);
        loop {
            let mut statuses = self.shared.member_statuses();
            statuses.retain(|one| one.reachable && one.feature_level >= SINCE_FEATURE_LEVEL);
            statuses.sort_by_key(|one| (one.lag, one.round_trip));
            for status in statuses {
                if !wanted.is_empty()
                    && left.iter().any(|member| member.id == status.id)
                    && let Some(mut response) = self.ask(status.id, file, wanted.clone()).await
                {
                    response.blocks.retain(|block, bytes| {
                        bytes.len() as u64 == BLOCK_BYTES && wanted.contains(block)
                    });
                    copies.blocks.append(&mut response.blocks);
                    wanted.retain(|block| !copies.blocks.contains_key(block));
                    left.retain(|member| member.id != status.id || !response.is_final);
                }
            }
            copies.is_final = wanted.is_empty() || left.is_empty();
            if copies.is_final || !may_wait {
                break;
            }
            if began.elapsed() >= MEMBER_WAIT {
                *self.next_wait.lock() = Instant::now() + MEMBER_WAIT_PAUSE;
                break;
            }
            sleep(MEMBER_WAIT / 20).await;
        }
        self.barrier().await.map(|()| copies)
    }

    async fn ask(&self, member: u64, file: FileId, wanted: Vec<u64>) -> Option<Repair> {
        let (id, (reply, response)) = (rand::random(), oneshot::channel());
        *self.pending.lock() = Some((id, reply));
        let file = file.0.to_be_bytes().to_vec().into();
        self.send(
            member,
            Repair {
                id,
                file,
                wanted,
                ..Repair::default()
            },
        );
        timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()
    }

    fn send(&self, to: u64, message: Repair) {
        self.transport
            .send(to, vec![Frame::Repair(Box::new(message)).encode()]);
    }

    async fn barrier(&self) -> Option<()> {
        let (room, (reply, reached)) = (
            self.barriers.clone().try_acquire_owned().ok()?,
            oneshot::channel(),
        );
        self.requests
            .send(Request::ReadIndex { reply, room })
            .ok()?;
        timeout(BARRIER_TIMEOUT, reached)
            .await
            .ok()?
            .ok()?
            .ok()
            .map(drop)
    }
}
