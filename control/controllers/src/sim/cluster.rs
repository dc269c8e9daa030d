//! Runs a succession of leaders against one simulated API.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use euston_client::pods::all_pods;
use euston_heartbeat::{Group, HeartbeatConfig, HeartbeatService};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::nodes;
use super::serve::Server;
use crate::options::Options;

/// The controllers, nodes and garbage collector. Dropping it stops them.
pub(super) struct Cluster {
    _tasks: JoinSet<()>,
    stop: CancellationToken,
}

/// The current leader term. Every caller is treated as the leader.
#[derive(Default)]
pub(super) struct Term(AtomicU64);

#[async_trait]
impl Group for Term {
    fn leads(&self) -> Option<u64> {
        Some(self.0.load(Ordering::SeqCst))
    }
    fn leader_url(&self) -> Option<String> {
        None
    }
    fn is_alone(&self) -> bool {
        false
    }
    async fn confirm(&self) -> Result<(), String> {
        Ok(())
    }
}

/// The heartbeat service and the leader term.
#[derive(Clone)]
pub(super) struct HeartbeatState {
    pub(super) heartbeats: HeartbeatService,
    term: Arc<Term>,
}

impl HeartbeatState {
    pub(super) fn start() -> Self {
        let term: Arc<Term> = Arc::default();
        let heartbeats = HeartbeatService::start(term.clone(), HeartbeatConfig::default(), None);
        Self { heartbeats, term }
    }
}

impl Cluster {
    /// Starts the cluster. With `hearing`, the node controllers run too.
    pub(super) fn start(server: &Server, hearing: Option<HeartbeatState>) -> Self {
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(lead(server.clone(), hearing, stop.clone()));
        tasks.spawn(nodes::run(server.clone()));
        Self {
            _tasks: tasks,
            stop,
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Runs one leader after another. Each starts from the state in the API.
async fn lead(server: Server, hearing: Option<HeartbeatState>, stop: CancellationToken) {
    loop {
        let term = stop.child_token();
        let mut controllers = JoinSet::new();
        if let Some(hearing) = &hearing {
            hearing.term.0.fetch_add(1, Ordering::SeqCst);
        }
        let heartbeats = hearing.as_ref().map(|hearing| hearing.heartbeats.clone());
        controllers.spawn(work(server.clone(), heartbeats, term.clone()));
        server.0.died.notified().await;
        term.cancel();
        controllers.abort_all();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn work(server: Server, heartbeats: Option<HeartbeatService>, term: CancellationToken) {
    let options = Options {
        heartbeats,
        ..Options::default()
    };
    let client = server.client();
    let pods = all_pods(&client, term.clone());
    let mut controllers = JoinSet::new();
    let shared = crate::prepare(&mut controllers, client, pods, options, term).await;
    let Some(shared) = shared else { return };
    crate::spawn_workloads(&mut controllers, &shared, &Default::default());
    if shared.options.heartbeats.is_some() {
        controllers.spawn(crate::node::run(shared.clone()));
    }
    while let Some(ended) = controllers.join_next().await {
        if let Err(failure) = ended
            && failure.is_panic()
        {
            std::panic::resume_unwind(failure.into_panic());
        }
    }
}
