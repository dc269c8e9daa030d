//! Keeps this server's cluster time: compares clocks with the other servers, reports a difference, and saves the timeline.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use axum::Json;
use axum::handler::HandlerWithoutStateExt;
use euston_apiserver::routes::{Access, Flow, Route, Routes};
use euston_clock::{Offset, PATH, Reading, Saved};
use euston_management::query;
use euston_platform::replace::replace_file;
use euston_tls::HttpsClient;
use futures::future::join_all;
use http::Method;
use raft_store::Store;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// In the data directory.
const FILE: &str = "clock.json";
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// A slower response is too imprecise to set the time by.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// At a reboot, a single server does not count the time since its last save.
const SAVE_EVERY: Duration = Duration::from_secs(60);

pub(super) struct ClockSync {
    store: Store,
    peers: HttpsClient,
    file: PathBuf,
    stepped: Notify,
}

impl ClockSync {
    /// Call it before anything is dated or expired.
    pub(super) async fn start(store: Store, peers: HttpsClient, data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let saved = load(&file).inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read {}; earlier jumps of the clock are forgotten", file.display());
            }
        });
        euston_clock::start(saved.ok());
        let sync = Self {
            store,
            peers,
            file,
            stepped: Notify::new(),
        };
        // Servers that restart together would wait for each other's responses.
        let own = euston_clock::reading();
        if !own.is_settled || own.offset().is_skewed() {
            sync.compare().await;
        }
        sync
    }

    pub(super) async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let both = async { tokio::join!(self.keep_comparing(), self.keep_saving()) };
        shutdown.run_until_cancelled(both).await;
        Ok(())
    }

    async fn compare(&self) {
        let (members, own) = (self.store.members(), self.store.status().member_id);
        let others = members.iter().filter(|member| member.id != own);
        let votes = others.map(|member| async {
            let (url, began) = (member.client_urls.first().cloned(), Instant::now());
            let reading = query::<Reading>(&self.peers, Method::GET, url, PATH, RESPONSE_TIMEOUT);
            let reading = reading.await.ok()??;
            // This process may have been paused, and then a late response precedes the timeout.
            let (received, took) = (euston_clock::now(), began.elapsed());
            (took <= RESPONSE_TIMEOUT).then(|| reading.vote(member.id, received, took))
        });
        let votes = Vec::from_iter(join_all(votes).await.into_iter().flatten());
        let step = euston_clock::synchronize(own, &votes, members.len()).map(Offset::exact);
        if let Some(step) = step.filter(|step| step.is_skewed()) {
            tracing::warn!(
                "the cluster time has jumped, and is {step} its former value; retention does not count the jump"
            );
            self.stepped.notify_one();
        }
    }

    async fn keep_comparing(&self) {
        let mut was_skewed = false;
        loop {
            sleep(COMPARE_EVERY).await;
            self.compare().await;
            let offset = euston_clock::reading().offset();
            match (was_skewed, offset.is_skewed()) {
                (false, true) => tracing::warn!(
                    "this server's clock is {offset} the cluster time; check its time synchronization"
                ),
                (true, false) => {
                    tracing::info!("this server's clock agrees with the cluster again")
                }
                _ => {}
            }
            was_skewed = offset.is_skewed();
        }
    }

    async fn keep_saving(&self) {
        let mut has_failed = false;
        loop {
            let file = self.file.clone();
            let error = spawn_blocking(move || save(&file).err()).await;
            let error = error.ok().flatten();
            if let Some(error) = error.as_ref().filter(|_| !has_failed) {
                tracing::warn!(%error, "cannot write {}; retrying", self.file.display());
            }
            has_failed = error.is_some();
            let _ = timeout(SAVE_EVERY, self.stepped.notified()).await;
        }
    }
}

fn load(file: &Path) -> io::Result<Saved> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

fn save(file: &Path) -> io::Result<()> {
    replace_file(file, &file.with_extension("new"), 0o600, |new| {
        new.write_all(&serde_json::to_vec(&euston_clock::save())?)
    })
}

pub(super) fn routes() -> Routes {
    let route = Route::new(Method::GET, PATH, "status.clock", Access::Authenticated);
    let read = || async { Json(euston_clock::reading()) };
    Routes::default().mount(route.flow(Flow::Long).routine(), read.into_service())
}

pub(super) fn metrics() -> String {
    let name = "euston_clock_offset_seconds";
    let help = "How far this server's wall clock is ahead of the cluster time.";
    let seconds = euston_clock::reading().offset().ahead.as_secs_f64();
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {seconds:.3}\n")
}
