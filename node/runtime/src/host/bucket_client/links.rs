//! Links to a server, on which reads need neither an HTTP request nor another thread.
//!
//! A batch has a link to itself, and never waits for one. Without an idle link, or after any failure, it is posted instead. Failover
//! therefore remains the API client's job. Writes do not use links, because they could not be repeated.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use euston_api::keyvalue::Batch;
use euston_link::{Lockstep, buckets};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use tokio::runtime::{self, Handle};
use tokio::time::{Instant, timeout};

use super::batcher::SUSPENSION;
use super::request::{self, BatchedResult, RESPONSE_BYTES_MAX};

/// Below the server's limit.
pub(super) const AGE_MAX: Duration = Duration::from_secs(50);
/// For a response, and for opening a link.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);
/// The least time between two new links of a runtime. With [`AGE_MAX`], it bounds their number.
pub(super) const DIAL_INTERVAL: Duration = Duration::from_secs(2);

/// Opens a link to the server with this number, modulo the number of servers. `None` if that server declines, as earlier releases do.
pub(crate) type Dial =
    Box<dyn Fn(usize) -> BoxFuture<'static, io::Result<Option<Lockstep>>> + Send + Sync>;

pub(super) struct Links {
    dial: Dial,
    /// A runtime's threads poll only the sockets that were opened on it.
    pools: Mutex<HashMap<runtime::Id, Pool>>,
}

struct Pool {
    idle: Vec<Link>,
    server: usize,
    next_dial: Instant,
}

struct Link {
    wire: Lockstep,
    server: usize,
    opened: Instant,
}

impl Links {
    pub(super) fn new(dial: Dial) -> Arc<Self> {
        let pools = Mutex::default();
        Arc::new(Self { dial, pools })
    }

    /// Sends a batch of reads. `None` if it must be posted.
    pub(super) async fn read(self: &Arc<Self>, batch: &Batch) -> Option<Vec<BatchedResult>> {
        let frame =
            Some(batch.encode_to_vec()).filter(|one| one.len() <= buckets::BATCH_BYTES_MAX)?;
        // The calling guest may move to another runtime meanwhile.
        let runtime = Handle::current().id();
        let mut link = self.take(runtime)?;
        let exchange = async {
            link.wire.send(&frame).await.ok()?;
            let response = link.wire.receive(RESPONSE_BYTES_MAX).await.ok()?;
            request::results(batch, response).ok()
        };
        let results = timeout(PATIENCE, exchange).await.ok().flatten();
        self.with_pool(runtime, |pool| match results {
            Some(_) => pool.put(link),
            None => pool.give_up(link.server, DIAL_INTERVAL),
        });
        results
    }

    /// An idle link. If there is none, one may be opened for later batches.
    fn take(self: &Arc<Self>, runtime: runtime::Id) -> Option<Link> {
        let now = Instant::now();
        self.with_pool(runtime, |pool| {
            pool.idle.retain(|link| now - link.opened < AGE_MAX);
            if pool.idle.is_empty() && pool.next_dial <= now {
                pool.next_dial = now + DIAL_INTERVAL;
                tokio::spawn(self.clone().open(runtime, pool.server));
            }
            pool.idle.pop()
        })
    }

    async fn open(self: Arc<Self>, runtime: runtime::Id, server: usize) {
        let opened = Instant::now();
        let dialled = timeout(PATIENCE, (self.dial)(server)).await;
        self.with_pool(runtime, |pool| {
            match dialled.unwrap_or_else(|late| Err(late.into())) {
                Ok(Some(wire)) => pool.put(Link {
                    wire,
                    server,
                    opened,
                }),
                Ok(None) => pool.give_up(server, SUSPENSION),
                Err(error) => {
                    tracing::debug!(%error, "cannot open a link for bucket calls");
                    pool.give_up(server, DIAL_INTERVAL);
                }
            }
        });
    }

    fn with_pool<T>(&self, runtime: runtime::Id, change: impl FnOnce(&mut Pool) -> T) -> T {
        change(self.pools.lock().entry(runtime).or_insert_with(|| Pool {
            idle: Vec::new(),
            server: rand::random::<u16>().into(),
            next_dial: Instant::now(),
        }))
    }
}

impl Pool {
    fn put(&mut self, link: Link) {
        if link.server == self.server {
            self.idle.push(link);
        }
    }

    /// Closes the links to a server, and continues with the next one after a pause.
    fn give_up(&mut self, server: usize, pause: Duration) {
        if server == self.server {
            self.idle.clear();
            (self.server, self.next_dial) = (server + 1, Instant::now() + pause);
        }
    }
}
