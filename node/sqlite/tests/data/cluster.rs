//! A data log, nodes, and a network between them that can fail.

use async_trait::async_trait;
use euston_data::execute::{Request, Response};
use euston_data::log::{Call, Reply};
use euston_data::{DataLog, Kind, Name};
use euston_data_log::{Catalog, Limits, Service};
use euston_data_node::{Config, Dialer, Error, Manager, Wire};
use euston_databases::Unlimited;
use euston_databases::sqlite::{ServiceConnection, Value};
use parking_lot::Mutex;
use raft_store::Store;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::DropGuard;

/// Longer than any test, so that a slow machine causes no failure.
const NEVER: Duration = Duration::from_secs(120);

pub const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT count(*) FROM t UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n";

pub struct Cluster {
    pub service: Service,
    pub quota: Arc<Quota>,
    network: Arc<Network>,
    dir: tempfile::TempDir,
}

pub struct Quota(pub AtomicU64);

#[derive(Default)]
struct Network(Mutex<HashMap<String, Manager>>);

/// A node's connection to the servers.
pub struct Faults {
    log: Arc<dyn DataLog>,
    pub is_cut_off: AtomicBool,
    /// The reply to every commit whose number is a multiple of this is lost. 0 loses none.
    pub lose_every: AtomicU64,
    /// While it is locked, commits wait.
    pub hold: tokio::sync::Mutex<()>,
    /// Replies are those of servers that cannot store events.
    pub is_outdated: AtomicBool,
    pub commits: AtomicU64,
    pub uploads: AtomicU64,
    pub downloads: AtomicU64,
}

/// Dropping it kills the node.
pub struct Node {
    pub manager: Manager,
    pub faults: Arc<Faults>,
    pub directory: PathBuf,
    name: String,
    network: Arc<Network>,
    _guard: DropGuard,
}

pub struct Db(pub Box<dyn ServiceConnection>);

pub fn name(name: &str) -> Name {
    Name::new("shop", name).unwrap()
}

impl Cluster {
    pub async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = raft_store::Config {
            files: true,
            ..raft_store::Config::new("server", dir.path().join("server"))
        };
        let quota = Arc::new(Quota(u64::MAX.into()));
        Self {
            service: Service::alone(Store::open(config).await.unwrap(), quota.clone()),
            quota,
            network: Arc::default(),
            dir,
        }
    }

    pub fn node(&self, name: &str) -> Node {
        self.node_with(name, |_| ())
    }

    pub fn node_with(&self, name: &str, configure: impl FnOnce(&mut Config)) -> Node {
        let faults = Arc::new(Faults {
            log: self.service.for_node(name),
            is_cut_off: false.into(),
            lose_every: 0.into(),
            hold: tokio::sync::Mutex::default(),
            is_outdated: false.into(),
            commits: 0.into(),
            uploads: 0.into(),
            downloads: 0.into(),
        });
        let (network, directory) = (self.network.clone(), self.dir.path().join(name));
        let mut config = Config::new(
            faults.clone(),
            network.clone(),
            name.into(),
            directory.clone(),
        );
        (
            config.idle_timeout,
            config.silence_timeout,
            config.retry_timeout,
        ) = (NEVER, NEVER, NEVER);
        configure(&mut config);
        let (manager, _guard) = Manager::new(config).unwrap();
        manager.keep_copies_in(directory.with_extension("closed"));
        network.0.lock().insert(name.into(), manager.clone());
        Node {
            manager,
            faults,
            directory,
            name: name.into(),
            network,
            _guard,
        }
    }

    pub async fn owner(&self, database: &str) -> Option<String> {
        let summary = self.service.get(&name(database)).await.unwrap();
        summary.unwrap().owner
    }
}

impl Node {
    pub fn open(&self, database: &str) -> Db {
        Db(self.manager.connect(name(database), Arc::new(Unlimited)))
    }

    /// As `euston db execute db`.
    pub async fn execute(&self, scripts: &[&str]) -> Result<Response, Error> {
        let scripts = scripts.iter().map(ToString::to_string).collect();
        self.manager.execute(name("db"), Request { scripts }).await
    }

    /// The size of the WAL of its first database.
    pub fn wal_bytes(&self) -> u64 {
        self.directory.join("0/db-wal").metadata().unwrap().len()
    }

    /// Makes it refuse new links.
    pub fn unlist(&self) {
        self.network.0.lock().remove(&self.name);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.unlist();
    }
}

impl Db {
    pub async fn try_run(&self, sql: &str) -> Result<Vec<Value>, Error> {
        Ok(self.0.execute(sql.into(), Vec::new()).await?.rows.concat())
    }

    pub async fn run(&self, sql: &str) -> Vec<Value> {
        let result = self.try_run(sql).await;
        result.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    pub async fn number(&self, sql: &str) -> i64 {
        match self.run(sql).await[..] {
            [Value::Integer(number)] => number,
            ref other => panic!("{sql}: {other:?}"),
        }
    }

    pub async fn fails(&self, sql: &str, expected: &str) {
        let error = self.try_run(sql).await.expect_err(sql).to_string();
        assert!(error.contains(expected), "{sql}: {error}");
    }

    pub async fn assert_intact(&self) {
        let found = self.run("PRAGMA integrity_check").await;
        assert_eq!(found, [Value::Text("ok".into())]);
    }
}

pub async fn until(what: &str, mut is_reached: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_reached().await {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(NEVER / 2, wait).await.expect(what);
}

#[async_trait]
impl Dialer for Network {
    async fn dial(&self, address: &str) -> io::Result<Box<dyn Wire>> {
        let node = self.0.lock().get(address).cloned();
        let node = node.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = tokio::io::duplex(64 << 10);
        tokio::spawn(node.serve(Box::new(far)));
        Ok(Box::new(near))
    }
}

#[async_trait]
impl DataLog for Faults {
    async fn call(&self, name: &Name, call: Call) -> Result<Reply, euston_data::Error> {
        if self.is_cut_off.load(SeqCst) {
            return Err(euston_data::Error::Unavailable("cut off".into()));
        }
        self.downloads
            .fetch_add(matches!(call, Call::Read(_)).into(), SeqCst);
        let mut is_lost = false;
        if let Call::Commit(commit) = &call {
            let number = self.commits.fetch_add(1, SeqCst) + 1;
            is_lost = number.is_multiple_of(self.lose_every.load(SeqCst));
            self.uploads
                .fetch_add((!commit.upload.is_empty()).into(), SeqCst);
            drop(self.hold.lock().await);
        }
        let mut reply = self.log.call(name, call).await;
        if self.is_outdated.load(SeqCst)
            && let Ok(reply) = &mut reply
        {
            reply.info = None;
        }
        match is_lost {
            true => Err(euston_data::Error::Unknown("the reply was lost".into())),
            false => reply,
        }
    }
}

#[async_trait]
impl Catalog for Quota {
    async fn authorize(&self, _: &str, _: &Name) -> Result<(), euston_data::Error> {
        Ok(())
    }

    async fn admit(&self, _: &Name, _: Kind) -> Result<(), euston_data::Error> {
        Ok(())
    }

    async fn limits(&self, _: &Name) -> Result<Limits, euston_data::Error> {
        Ok(Limits {
            database_bytes: self.0.load(SeqCst),
            namespace_bytes: u64::MAX,
        })
    }

    async fn outdated_nodes(&self) -> Result<Vec<String>, euston_data::Error> {
        Ok(Vec::new())
    }
}
