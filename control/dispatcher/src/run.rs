//! The task that loads the engine from the data log, and performs its commits, reads and timers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use euston_data::Error;
use euston_data_log::internal::{LogTime, OutboxReader, log_time};
use euston_data_log::{EventFiles, EventLog, Service};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::dispatcher::{Dispatcher, Placement, Shared, State, can_delay, date};
use crate::engine::Engine;
use crate::metrics::Metrics;
use crate::outages::Outages;

/// Between attempts to load. A former leader has stopped by then, and does not take the log back.
const LOAD_PAUSE: Duration = Duration::from_millis(500);
/// Failures to load are reported after this many, because some are usual while a server starts.
const QUIET_FAILURES: u32 = 2;
/// How long a stop waits for deliveries in progress and for storing their results.
const STOP_WAIT: Duration = Duration::from_millis(2500);
const FINISH_POLL: Duration = Duration::from_millis(20);
/// Reads of files at a time; further ones wait.
const READS_MAX: usize = 8;
/// Between reads of the outbox, so that its events share commits, which compete with those of databases.
const OUTBOX_PAUSE: Duration = Duration::from_millis(20);
const SPACE_INTERVAL: u64 = 1000;
/// Between checks of the data log, whose failure an idle engine would not notice.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The longest sleep. Tokio's timers have a limit.
const SLEEP_MAX: u64 = 3_600_000;

impl Dispatcher {
    /// Nothing happens before [`Dispatcher::run`].
    pub fn new(data: Service, placement: Arc<dyn Placement>, metrics: &Metrics) -> Self {
        let shared = Arc::new(Shared::new(data, placement));
        metrics.follow(&shared);
        Self(shared)
    }

    /// Prepares a stop: starts only short deliveries from now on, and waits until the long ones have ended.
    pub async fn finish_deliveries(&self) {
        let is_busy = |engine: &mut Engine<_>| {
            engine.is_finishing = true;
            engine.has_long_flights()
        };
        while with_engine(&self.0, is_busy) == Some(true) {
            sleep(FINISH_POLL).await;
        }
    }

    /// Runs until `stop`. Then it stores the results of the deliveries that end in time, and closes all links.
    pub async fn run(&self, stop: CancellationToken) {
        let shared = &self.0;
        while let Some(mut log) = stop.run_until_cancelled(load(shared)).await {
            let stopping = async {
                stop.cancelled().await;
                with_engine(shared, |engine| engine.is_stopping = true);
                shared.work.notify_one();
                sleep(STOP_WAIT).await;
            };
            let ended = tokio::select! {
                ended = serve(shared, &mut log) => ended,
                () = stopping => Ok(()),
            };
            log_erasures(shared);
            shared.update(unload);
            match ended {
                Ok(()) => {
                    log.release().await;
                    break;
                }
                Err(Error::Fenced) => tracing::debug!("another dispatcher has opened the data log"),
                Err(error) => tracing::warn!(%error, "cannot store events; reloading them"),
            }
            stop.run_until_cancelled(sleep(LOAD_PAUSE)).await;
        }
        shared.update(|state| {
            state.is_stopped = true;
            state.links.values().for_each(|(_, outbox)| outbox.close());
        });
    }
}

fn with_engine<T>(
    shared: &Shared,
    action: impl FnOnce(&mut Engine<crate::dispatcher::Waiter>) -> T,
) -> Option<T> {
    shared.update(|state| state.engine.as_mut().map(action))
}

fn is_needed(state: &State) -> bool {
    !state.settings.brokers.is_empty() || !state.settings.subscriptions.is_empty()
}

/// Waits until there is something to dispatch or to delete, and installs an engine.
async fn load(shared: &Shared) -> EventLog {
    while !shared.state.lock().is_complete {
        shared.work.notified().await;
    }
    while !is_needed(&shared.state.lock()) && shared.data.has_events().await != Ok(true) {
        while !is_needed(&shared.state.lock()) {
            shared.work.notified().await;
        }
    }
    let mut failures = 0;
    loop {
        let open = async {
            let log = shared.data.open_events().await?;
            install(shared, &log, log_time(&shared.data).await?).map(|()| log)
        };
        let error = match Box::pin(open).await {
            Ok(log) => return log,
            Err(error) => error,
        };
        failures += 1;
        let (is_lasting, problem) = (!error.is_transient(), Some(error.to_string()));
        if is_lasting || failures > QUIET_FAILURES {
            let mut state = shared.state.lock();
            if state.problem != problem {
                tracing::warn!(%error, "Brokers cannot store events");
                (state.problem, state.has_new_availability) = (problem, true);
                shared.changed.notify_one();
            }
        }
        sleep(LOAD_PAUSE * failures.min(4)).await;
    }
}

fn install(shared: &Shared, log: &EventLog, time: LogTime) -> Result<(), Error> {
    shared.set_now(time.now);
    let outages = Outages {
        spans: time.outages,
        measured_since: time.measured_since,
    };
    let (stored, placement) = (log.records()?, shared.placement.clone());
    let runs =
        Arc::new(move |node: &str, namespace: &str| placement.runs_namespace(node, namespace));
    shared.update(|state| {
        let engine = Engine::load(
            &state.settings,
            stored,
            runs,
            (shared.now(), outages, rand::random()),
        );
        let invalid =
            |error| Error::Invalid(format!("the record of a backlog is invalid: {error}"));
        let mut engine = engine.map_err(invalid)?;
        engine.load_keys(log.keys()?).map_err(invalid)?;
        engine.set_date(date());
        for (link, (node, _)) in &state.links {
            engine.add_link(*link, node);
        }
        engine.free_bytes = log.free_bytes();
        engine.set_can_delay(can_delay(&shared.data));
        (state.engine, state.files) = (Some(engine), Some(log.files()));
        (state.problem, state.has_new_availability) = (None, true);
        shared.changed.notify_one();
        Ok(())
    })
}

fn unload(state: &mut State) {
    for waiter in state
        .engine
        .take()
        .into_iter()
        .flat_map(Engine::into_waiters)
    {
        waiter.respond(Err(state.unavailable()));
    }
    state.files = None;
    state.reads.clear();
    state.tails.clear();
}

/// Returns when a stopping engine has settled.
async fn serve(shared: &Arc<Shared>, log: &mut EventLog) -> Result<(), Error> {
    let (files, commit_due) = (log.files(), tokio::sync::Notify::new());
    let outbox = log.outbox();
    tokio::select! {
        biased;
        ended = commit_when_due(shared, log, &commit_due) => ended,
        never = read_and_tick(shared, files, &commit_due) => match never {},
        Err(error) = Box::pin(route_outbox(shared, outbox)) => Err(error),
        never = Box::pin(check_storage(shared)) => match never {},
    }
}

async fn route_outbox(shared: &Shared, mut outbox: OutboxReader) -> Result<Infallible, Error> {
    let (uid_of, mut due) = (
        |namespace: &str| shared.data.namespace_uid(namespace),
        None::<u64>,
    );
    loop {
        let wait = due.map_or(SLEEP_MAX, |due| due.saturating_sub(shared.now()));
        let new = timeout(Duration::from_millis(wait), outbox.read()).await;
        let new = new.unwrap_or(Ok(Vec::new()))?;
        let has_new = !new.is_empty();
        due = with_engine(shared, |engine| engine.route_outbox(new, &uid_of))
            .unwrap_or(Ok(None))
            .map_err(|error| {
                Error::Invalid(format!("a record of the outbox is invalid: {error}"))
            })?;
        if has_new {
            sleep(OUTBOX_PAUSE).await;
        }
    }
}

fn log_erasures(shared: &Shared) {
    for line in with_engine(shared, Engine::take_erasures).unwrap_or_default() {
        tracing::info!("{line}");
    }
}

async fn check_storage(shared: &Shared) -> Infallible {
    let mut failures = 0_u32;
    loop {
        let error = shared.data.position().await.err();
        failures = if error.is_some() {
            failures.saturating_add(1)
        } else {
            0
        };
        let full = shared.data.full_servers().join(", ");
        // One failure may be an election.
        let problem = match error.filter(|_| failures > 1) {
            Some(error) => Some(error.to_string()),
            None if full.is_empty() => None,
            None => Some(format!(
                "no event is accepted until there is more free disk space on {full}"
            )),
        };
        log_erasures(shared);
        let can_delay = can_delay(&shared.data);
        with_engine(shared, |engine| engine.set_can_delay(can_delay));
        {
            let mut state = shared.state.lock();
            if state.storage_problem != problem {
                (state.storage_problem, state.has_new_availability) = (problem, true);
                shared.changed.notify_one();
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn commit_when_due(
    shared: &Shared,
    log: &mut EventLog,
    due: &tokio::sync::Notify,
) -> Result<(), Error> {
    let mut measured_at = 0;
    loop {
        let free_bytes = (shared.now() > measured_at + SPACE_INTERVAL).then(|| log.free_bytes());
        let next = with_engine(shared, |engine| {
            if let Some(free_bytes) = free_bytes {
                (engine.free_bytes, measured_at) = (free_bytes, engine.now);
            }
            let is_due = engine.next_commit().is_some_and(|due| due <= engine.now);
            let is_done = engine.is_stopping && engine.is_settled();
            (!is_done).then(|| {
                (
                    is_due.then(|| engine.begin_commit()),
                    is_due || engine.has_space(),
                )
            })
        });
        match next.flatten() {
            None => return Ok(()),
            Some((Some((changes, writes)), _)) => {
                if !changes.records.is_empty() || !writes.is_empty() {
                    log.commit_with(changes, writes).await?;
                }
                with_engine(shared, Engine::end_commit);
            }
            Some((None, true)) => due.notified().await,
            // No commit may come that would notice new space.
            Some((None, false)) => {
                drop(timeout(Duration::from_millis(SPACE_INTERVAL), due.notified()).await);
            }
        }
    }
}

async fn read_and_tick(
    shared: &Arc<Shared>,
    files: EventFiles,
    commit_due: &tokio::sync::Notify,
) -> Infallible {
    let (mut reads, slots) = (JoinSet::new(), Arc::new(Semaphore::new(READS_MAX)));
    loop {
        let now = shared.now();
        let (wanted, until) = shared.update(|state| {
            let (mut until, mut tick) = (now + SLEEP_MAX, None);
            if let Some(engine) = &mut state.engine {
                engine.tick();
                tick = engine.next_tick();
                match engine.next_commit() {
                    Some(due) if due > now => until = due,
                    None if !engine.is_stopping => {}
                    _ => commit_due.notify_one(),
                }
            }
            state.sleeps_until = tick.map_or(until, |tick| tick.min(until));
            (std::mem::take(&mut state.reads), state.sleeps_until)
        });
        for (id, parts) in wanted {
            let (shared, files, slots) = (shared.clone(), files.clone(), slots.clone());
            reads.spawn(async move {
                let _slot = slots.acquire().await;
                let result = files.read(parts).await.map_err(|error| error.to_string());
                with_engine(&shared, |engine| engine.read(id, result));
            });
        }
        while reads.try_join_next().is_some() {}
        let pause = Duration::from_millis(until.saturating_sub(now));
        drop(timeout(pause, shared.work.notified()).await);
        // The update above can ask for another round, which must not starve the commit.
        tokio::task::yield_now().await;
    }
}
