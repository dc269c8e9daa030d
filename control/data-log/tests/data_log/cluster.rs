//! Servers with a control plane's store and a data log each, and an owner that keeps a copy of its database.

use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use euston_data::log::*;
use euston_data::{Error, Kind, Name, journal};
use euston_data_log::{
    Catalog, Config, Damage, HistorySummary, Limits, Retention, Service, Supervisor,
};
use futures::TryStreamExt;
use raft_store::{KeyRange, RangeRequest, Start, Store};
use raft_store_peer::{PeerConfig, PeerNetwork};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const PATIENCE: Duration = Duration::from_secs(60);
pub const WEEK: Duration = Duration::from_secs(7 * 86_400);

pub fn name(name: &str) -> Name {
    Name::new("team", name).unwrap()
}

pub async fn until<T, E: std::fmt::Debug>(
    what: &str,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{what}: {error:?}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Repeats an attempt until it has a definite result.
pub async fn retried<T>(attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    until("a definite result", async || match attempt().await {
        Err(error) if error.is_transient() => Err(error),
        result => Ok(result),
    })
    .await
}

/// Allows every node but `stranger`.
pub struct TestCatalog {
    pub limits: Mutex<Limits>,
    pub outdated: Mutex<Vec<String>>,
    history_bytes: Option<u64>,
}

#[async_trait]
impl Catalog for TestCatalog {
    async fn authorize(&self, node: &str, _: &Name) -> Result<(), Error> {
        let denied = Error::Forbidden("it has no pod".into());
        (node != "stranger").then_some(()).ok_or(denied)
    }

    async fn admit(&self, _: &Name, _: Kind) -> Result<(), Error> {
        Ok(())
    }

    async fn limits(&self, _: &Name) -> Result<Limits, Error> {
        Ok(*self.limits.lock().unwrap())
    }

    async fn retention(&self, name: &Name) -> Result<Option<Retention>, Error> {
        let retention = Retention::new(WEEK, self.history_bytes, self.limits(name).await?);
        Ok(self.history_bytes.map(|_| retention))
    }

    async fn outdated_nodes(&self) -> Result<Vec<String>, Error> {
        Ok(self.outdated.lock().unwrap().clone())
    }
}

pub struct Server {
    pub control: Store,
    pub data: Service,
    pub catalog: Arc<TestCatalog>,
    network: PeerNetwork,
    stop: CancellationToken,
    supervisor: JoinHandle<()>,
}

/// The directories and addresses of one test's servers.
pub struct Site {
    dir: tempfile::TempDir,
    network: u8,
    history_bytes: Option<u64>,
}

impl Site {
    pub fn new(network: u8) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            dir,
            network,
            history_bytes: None,
        }
    }

    pub fn with_history(network: u8, bytes: u64) -> Self {
        Self {
            history_bytes: Some(bytes),
            ..Self::new(network)
        }
    }

    pub fn dir(&self, number: usize) -> PathBuf {
        self.dir.path().join(number.to_string())
    }

    fn address(&self, number: usize) -> SocketAddr {
        ([127, 31, self.network, number as u8 + 1], 2380).into()
    }

    fn urls(&self, number: usize) -> Vec<String> {
        vec![format!("http://{}", self.address(number))]
    }

    pub async fn start(&self, count: usize) -> Vec<Server> {
        let members = (0..count).map(|number| (number.to_string(), self.urls(number)));
        let start = Start::Group {
            token: "test".into(),
            members: members.collect(),
        };
        let mut servers = Vec::new();
        for number in 0..count {
            servers.push(self.open(number, start.clone()).await);
        }
        for server in &servers {
            until("all servers have written their seats", async || {
                let seats = RangeRequest::new(KeyRange::prefix("/euston/data-log/servers/"));
                let found = server.control.range(seats).await;
                found.ok().filter(|found| found.count == count).ok_or(())
            })
            .await;
        }
        servers
    }

    pub async fn restart(&self, number: usize) -> Server {
        self.open(number, Start::Alone).await
    }

    /// Adds a server, and promotes it once it has joined the data log.
    pub async fn join(&self, number: usize, through: &Server) -> Server {
        let added = through.control.member_add(self.urls(number), true).await;
        let member_id = added.unwrap().id;
        let start = Start::Join {
            cluster_id: through.control.status().cluster_id,
            member_id,
            members: Vec::new(),
        };
        let server = self.open(number, start).await;
        until("the first snapshot", async || {
            server.control.read_index().await
        })
        .await;
        server.joined().await;
        until("the promotion", async || {
            through.control.member_promote(member_id).await
        })
        .await;
        server
    }

    async fn open(&self, number: usize, start: Start) -> Server {
        let network = PeerNetwork::listen(PeerConfig::new(self.address(number)));
        let network = network.await.unwrap();
        let config = raft_store::Config {
            start,
            snapshot_log_bytes: 200_000,
            ..raft_store::Config::new(number.to_string(), self.dir(number).join("store"))
        };
        let control = Store::open_in_group(config, network.transport());
        let control = control.await.unwrap();
        network.serve(control.inbox()).unwrap();
        let supervisor = Supervisor::new(Config {
            control: control.clone(),
            data_dir: self.dir(number),
            port: Some(network.shared_port()),
        });
        let supervisor = supervisor.await;
        let catalog = Arc::new(TestCatalog {
            limits: Mutex::new(Limits {
                database_bytes: u64::MAX,
                namespace_bytes: u64::MAX,
            }),
            outdated: Mutex::default(),
            history_bytes: self.history_bytes,
        });
        let stop = CancellationToken::new();
        Server {
            control,
            data: Service::new(&supervisor, catalog.clone()),
            catalog,
            network,
            supervisor: tokio::spawn(supervisor.run(stop.clone())),
            stop,
        }
    }
}

impl Server {
    pub async fn stop(self) {
        self.stop.cancel();
        self.supervisor.await.unwrap();
        self.control.shutdown().await;
        self.network.shutdown().await;
    }

    pub async fn keeps_history(&self) {
        until("history is on", async || self.data.check_history().await).await;
    }

    pub async fn mark(&self, name: &Name) -> SystemTime {
        retried(async || self.data.restore_point(name).await)
            .await
            .unwrap()
            .unwrap()
    }

    pub async fn history(&self, name: &Name) -> HistorySummary {
        let all = retried(async || self.data.histories(None).await)
            .await
            .unwrap();
        all.into_iter().find(|one| one.name == *name).unwrap()
    }

    pub async fn joined(&self) {
        until("a vote", async || {
            self.data
                .has_joined(self.control.status().member_id)
                .then_some(())
                .ok_or(())
        })
        .await;
    }

    pub async fn call(&self, node: &str, name: &Name, call: Call) -> Result<Reply, Error> {
        retried(async || self.data.for_node(node).call(name, call.clone()).await).await
    }

    pub async fn upload(&self, name: &Name, token: &Bytes, content: &[u8]) -> Result<Bytes, Error> {
        let token = token.clone();
        let begun = self.call("a", name, Call::BeginUpload(BeginUpload { token }));
        let upload = begun.await?.upload;
        for (index, data) in content.chunks(CHUNK_BYTES).enumerate() {
            let append = Append {
                upload: upload.clone(),
                offset: (index * CHUNK_BYTES) as u64,
                data: data.to_vec().into(),
            };
            self.call("a", name, Call::Append(append)).await?;
        }
        Ok(upload)
    }

    pub async fn export(&self, name: &Name) -> Vec<u8> {
        retried(async || self.try_export(name).await).await.unwrap()
    }

    pub async fn try_export(&self, name: &Name) -> Result<Vec<u8>, Error> {
        let (size, chunks) = self.data.export(name).await?;
        let content = chunks.try_collect::<Vec<_>>().await?.concat();
        assert_eq!(content.len() as u64, size);
        Ok(content)
    }

    /// Repairs what can be repaired, and returns what is lost.
    pub async fn verify(&self) -> Vec<Damage> {
        until("the repair", async || match self.data.verify().await {
            Ok(damage) if damage.iter().all(|one| one.is_lost) => Ok(damage),
            other => Err(other),
        })
        .await
    }
}

/// The number of files of the data log in a server's directory.
pub fn file_count(dir: &Path) -> usize {
    data_files(dir).len()
}

/// The files of the data log in a server's directory, without those of checksums.
pub fn data_files(dir: &Path) -> Vec<PathBuf> {
    let entries = dir.join("data-log/store/files").read_dir().unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_none()).collect()
}

/// Inverts a byte, so that doing it twice undoes it.
pub fn flip(path: &Path, at: u64) {
    let (file, mut byte) = (
        File::options().read(true).write(true).open(path).unwrap(),
        [0],
    );
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[!byte[0]], at).unwrap();
}

/// Damages the newest snapshot or log file of the data log in a server's directory.
pub fn flip_newest(dir: &Path, part: &str) {
    let entries = dir.join("data-log/store").join(part).read_dir().unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| {
        path.extension()
            .is_some_and(|kind| kind == "snapshot" || kind == "raftlog")
    });
    flip(&paths.max().unwrap(), 90);
}

pub struct Owner {
    pub name: Name,
    pub ownership: Ownership,
    pub content: Vec<u8>,
}

impl Owner {
    /// Takes the database from any other owner, and reads it.
    pub async fn take(server: &Server, node: &str, name: &Name) -> Self {
        let mut acquire = Acquire::default();
        let ownership = loop {
            let reply = server
                .call(node, name, Call::Acquire(acquire.clone()))
                .await;
            let reply = reply.unwrap();
            match reply.ownership {
                Some(ownership) => break ownership,
                None => acquire.take_from_epoch = reply.owner.unwrap().epoch,
            }
        };
        let read = Read {
            token: ownership.token.clone(),
            offset: 0,
            length: READ_BYTES_MAX as u32,
        };
        let content = server
            .call(node, name, Call::Read(read))
            .await
            .unwrap()
            .data;
        assert_eq!(content.len() as u64, ownership.size);
        Self {
            name: name.clone(),
            ownership,
            content: content.into(),
        }
    }

    /// Writes `data` at `offset`, where the file then ends if `truncate` is set. Returns the call.
    pub async fn write(
        &mut self,
        server: &Server,
        (offset, data): (usize, &[u8]),
        truncate: bool,
    ) -> Result<Call, Error> {
        let (mut content, end) = (self.content.clone(), offset + data.len());
        content.resize(
            if truncate {
                end
            } else {
                end.max(content.len())
            },
            0,
        );
        content[offset..end].copy_from_slice(data);
        let extents = data.chunks(4096).enumerate().map(|(index, data)| Extent {
            offset: (offset + index * 4096) as u64,
            data: data.to_vec().into(),
        });
        self.commit(server, extents.collect(), content).await
    }

    /// Commits the blocks that differ.
    pub async fn set(&mut self, server: &Server, content: Vec<u8>) -> Result<Call, Error> {
        let blocks = (0..).step_by(1024).zip(content.chunks(1024));
        let changed =
            blocks.filter(|(at, data)| self.content.get(*at..at + data.len()) != Some(*data));
        let extents = changed
            .map(|(at, data)| Extent {
                offset: at as u64,
                data: data.to_vec().into(),
            })
            .collect();
        self.commit(server, extents, content).await
    }

    async fn commit(
        &mut self,
        server: &Server,
        extents: Vec<Extent>,
        content: Vec<u8>,
    ) -> Result<Call, Error> {
        let mut commit = Commit {
            token: self.ownership.token.clone(),
            base_version: self.ownership.version,
            size: content.len() as u64,
            ..Commit::default()
        };
        if extents.iter().map(|one| one.data.len()).sum::<usize>() <= CHUNK_BYTES {
            commit.extents = extents;
        } else {
            let framed = |one: Extent| {
                [
                    &journal::header(one.offset, one.data.len() as u32),
                    &one.data[..],
                ]
                .concat()
            };
            let journal: Vec<_> = extents.into_iter().map(framed).collect();
            commit.upload = server
                .upload(&self.name, &commit.token, &journal.concat())
                .await?;
        }
        server
            .call("a", &self.name, Call::Commit(commit.clone()))
            .await?;
        self.ownership.version += 1;
        self.content = content;
        Ok(Call::Commit(commit))
    }

    pub async fn append(&mut self, server: &Server, data: &[u8]) -> Result<Call, Error> {
        self.write(server, (self.content.len(), data), false).await
    }
}
