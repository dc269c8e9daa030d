//! The benchmark's clients, which are the same for both stores.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_store_etcd::etcdserverpb::watch_request::Request;
use raft_store_etcd::etcdserverpb::{
    PutRequest, RangeRequest, StatusRequest, WatchCreateRequest, WatchRequest,
};
use tokio::sync::{Barrier, mpsc};
use tokio::task::JoinSet;

use crate::Result;
use crate::common::{Client, until};
use crate::group::Group;
use crate::meter::{Figures, Meter};

/// Connections that clients share, at most: as many as a program with a pool would open.
const CONNECTIONS_MAX: usize = 12;
pub const WATCHERS: usize = 1_000;
pub const RANGE_KEYS: usize = 10_000;
/// Memory is compared after this many puts, because the stores write different amounts in a fixed
/// time.
pub const FILL_PUTS: usize = 50_000;

/// One group, with connections to its members.
pub struct Side {
    /// To the leader first, then to the others in turn.
    clients: Vec<Client>,
    /// Of the members.
    pids: Vec<u32>,
}

impl Side {
    pub async fn of(group: &Group) -> Result<Self> {
        let mut leader = None;
        until("there is a leader", async || {
            for (at, address) in group.addresses().iter().enumerate() {
                let mut client = Client::connect(*address).await.ok()?;
                let status = client.maintenance.status(StatusRequest {}).await.ok()?;
                let status = status.into_inner();
                if status.leader == status.header?.member_id {
                    leader = Some(at);
                }
            }
            leader
        })
        .await;
        let mut addresses = group.addresses();
        let members = addresses.len();
        addresses.rotate_left(leader.unwrap_or_default());
        let mut clients = Vec::new();
        for at in 0..CONNECTIONS_MAX {
            clients.push(Client::connect(addresses[at % members]).await?);
        }
        let pids = group.pids();
        Ok(Self { clients, pids })
    }

    pub fn client(&self, at: usize) -> Client {
        self.clients[at % self.clients.len()].clone()
    }

    /// The same number of puts, however long they take, ten to a key.
    pub async fn fill(&self, bytes: usize) -> Result<()> {
        let value: Vec<u8> = (0..bytes).map(|_| rand::random()).collect();
        let value = bytes::Bytes::from(value);
        let mut tasks = JoinSet::new();
        for client in 0..64 {
            let mut kv = self.client(client).kv;
            let value = value.clone();
            tasks.spawn(async move {
                for put in (client..FILL_PUTS).step_by(64) {
                    let put = PutRequest {
                        key: format!("/fill/{client:02}/{:04}", put / 640).into(),
                        value: value.clone(),
                        ..PutRequest::default()
                    };
                    kv.put(put).await?;
                }
                Result::Ok(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        Ok(())
    }

    /// Clients that each wait for one put before the next.
    pub async fn puts(&self, clients: usize, bytes: usize, time: Duration) -> Result<Figures> {
        // Not compressible, as a stored value may be.
        let value: Vec<u8> = (0..bytes).map(|_| rand::random()).collect();
        let value = bytes::Bytes::from(value);
        let meter = Meter::start(&self.pids);
        let start = meter.start;
        let mut tasks = JoinSet::new();
        for client in 0..clients {
            let mut kv = self.client(client).kv;
            let value = value.clone();
            tasks.spawn(async move {
                let mut waits = Vec::new();
                for key in 0.. {
                    let begun = Instant::now();
                    if begun - start >= time {
                        break;
                    }
                    let key = format!("/bench/{client:04}/{:06}", key % 1000);
                    let put = PutRequest {
                        key: key.into(),
                        value: value.clone(),
                        ..PutRequest::default()
                    };
                    kv.put(put).await?;
                    waits.push(begun.elapsed());
                }
                Result::Ok(waits)
            });
        }
        let mut waits = Vec::new();
        while let Some(done) = tasks.join_next().await {
            waits.extend(done??);
        }
        Ok(Figures::of(waits, &meter))
    }

    /// One client that reads a range again and again.
    pub async fn ranges(&self, time: Duration) -> Result<Figures> {
        let mut tasks = JoinSet::new();
        for client in 0..64 {
            let mut kv = self.client(client).kv;
            tasks.spawn(async move {
                for key in (client..RANGE_KEYS).step_by(64) {
                    let put = PutRequest {
                        key: format!("/range/{key:06}").into(),
                        value: vec![7; 256].into(),
                        ..PutRequest::default()
                    };
                    kv.put(put).await?;
                }
                Result::Ok(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        let mut kv = self.client(0).kv;
        let (meter, mut waits) = (Meter::start(&self.pids), Vec::new());
        while meter.start.elapsed() < time {
            let begun = Instant::now();
            let range = RangeRequest {
                key: "/range/".into(),
                range_end: "/range0".into(),
                ..RangeRequest::default()
            };
            let found = kv.range(range).await?.into_inner();
            assert_eq!(found.kvs.len(), RANGE_KEYS);
            waits.push(begun.elapsed());
        }
        Ok(Figures::of(waits, &meter))
    }

    /// Puts a key that many watch, each on a stream of its own, and waits until all have seen it.
    pub async fn fan_out(&self, time: Duration) -> Result<Figures> {
        let (seen, mut all_seen) = mpsc::channel::<i64>(WATCHERS);
        let ready = Arc::new(Barrier::new(WATCHERS + 1));
        let mut tasks = JoinSet::new();
        for watcher in 0..WATCHERS {
            let mut client = self.client(watcher).watch;
            let (seen, ready) = (seen.clone(), Arc::clone(&ready));
            tasks.spawn(async move {
                let create = Request::Create(WatchCreateRequest {
                    key: "/watched".into(),
                    ..WatchCreateRequest::default()
                });
                let create = WatchRequest {
                    request: Some(create),
                };
                let requests = futures::StreamExt::chain(
                    futures::stream::iter([create]),
                    futures::stream::pending(),
                );
                let mut answers = client.watch(requests).await?.into_inner();
                let created = answers.message().await?;
                assert!(created.is_some_and(|created| created.created));
                ready.wait().await;
                while let Some(answer) = answers.message().await? {
                    for event in answer.events {
                        let revision = event.kv.unwrap_or_default().mod_revision;
                        if seen.send(revision).await.is_err() {
                            return Ok(());
                        }
                    }
                }
                Result::Ok(())
            });
        }
        ready.wait().await;
        let mut kv = self.client(0).kv;
        let (meter, mut waits) = (Meter::start(&self.pids), Vec::new());
        while meter.start.elapsed() < time {
            let begun = Instant::now();
            let put = PutRequest {
                key: "/watched".into(),
                value: vec![7; 256].into(),
                ..PutRequest::default()
            };
            let revision = kv.put(put).await?.into_inner().header.unwrap_or_default();
            for _ in 0..WATCHERS {
                let seen = all_seen.recv().await;
                assert_eq!(seen, Some(revision.revision));
            }
            waits.push(begun.elapsed());
        }
        let figures = Figures::of(waits, &meter);
        tasks.shutdown().await;
        Ok(figures)
    }
}
