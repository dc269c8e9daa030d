//! The Database controller. It reads the whole data log's summary in each pass, because the log has no watch.
//!
//! Objects are decoded from the server's watch cache in each pass. An informer would keep 1 KiB for every idle database.

use std::time::{Duration, Instant};

use euston_apiserver::{ApiServer, CachedObjects};
use euston_client::{Api, Informer, Selection, errors};
use euston_data::names::{DATABASES, GROUP};
use euston_data::{Error, Name};
use euston_data_log::{Service, Subject};
use euston_kinds::data::{Database, FINALIZER};
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::catalog::{api_client, call, decode};
use crate::limits::namespace_bytes_max;
use crate::plan;
use crate::plan::{History, Impairments, Log, Step};

/// The least time between passes.
const PAUSE: Duration = Duration::from_secs(1);
/// Added for each database after a pass without work, so that many idle ones cost little.
const PAUSE_PER_DATABASE: Duration = Duration::from_micros(400);
/// Between passes without work while objects exist and the log does not, when each pass lists the nodes.
const PAUSE_WITHOUT_LOG: Duration = Duration::from_secs(3);
const STEPS_AT_ONCE: usize = 8;
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
/// An outage of the log is reported after this time, so that an election causes no writes.
const OUTAGE_GRACE: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub async fn run(service: Service, api: ApiServer) {
    let histories = Box::pin(crate::maintenance::run(service.clone(), api.clone()));
    tokio::join!(histories, Box::pin(reconcile(service, api)));
}

async fn reconcile(service: Service, api: ApiServer) {
    let (client, stop) = (api_client(&api), CancellationToken::new());
    let _stop = stop.clone().drop_guard();
    let quotas = Informer::<ResourceQuota>::start(client.clone(), Selection::all(), stop);
    // False only after `stop`.
    let _ = quotas.synced().await;
    let (mut history, mut responded) = (History::default(), Instant::now());
    // The inputs of the last pass, if nothing is due until they change.
    let (mut pause, mut settled) = (PAUSE, None);
    loop {
        tokio::time::sleep(pause).await;
        pause = PAUSE;
        // Before the log is read, so that the log is at least as new as each status.
        let objects = api.cached(GROUP, DATABASES);
        let (count, revision) = objects.count_and_revision();
        if count == 0 && !service.is_created() {
            responded = Instant::now();
            continue;
        }
        let mut inputs = None;
        let read_if_changed = async {
            let position = service.position().await?;
            inputs = position.map(|position| {
                (
                    position,
                    count,
                    revision,
                    quotas.revision(),
                    impairments(&service),
                )
            });
            match inputs.is_some() && inputs == settled {
                true => Ok(None),
                false => read(&service).await.map(Some),
            }
        };
        let log = match within_limit(read_if_changed).await {
            Ok(log) => {
                responded = Instant::now();
                log
            }
            Err(error) => {
                tracing::debug!(%error, "cannot list the databases");
                if responded.elapsed() < OUTAGE_GRACE {
                    continue;
                }
                inputs = None;
                Some(Log::Unavailable)
            }
        };
        let Some(log) = log else { continue };
        let now = Timestamp::now();
        history.prune(now);
        let steps;
        (steps, history) = decide(objects, log, quotas.clone(), history, now).await;
        settled = inputs.filter(|_| steps.is_empty() && !history.delays_steps());
        if steps.is_empty() {
            pause = if service.is_created() {
                PAUSE
            } else {
                PAUSE_WITHOUT_LOG
            };
            pause += PAUSE_PER_DATABASE.saturating_mul(count.try_into().unwrap_or(u32::MAX));
        }
        let writes = steps.into_iter().map(|(name, step)| {
            let (service, client) = (service.clone(), client.clone());
            async move { (perform(&service, client, &name, &step).await, name, step) }
        });
        let writes: Vec<_> = writes.collect();
        let mut results = futures::stream::iter(writes).buffer_unordered(STEPS_AT_ONCE);
        while let Some((result, name, step)) = results.next().await {
            if let Err(error) = &result {
                tracing::warn!(database = %name, %error, "cannot reconcile a Database; retrying");
            }
            history.record(name, &step, result.is_ok(), now);
        }
    }
}

/// Plans on a thread that may block, because its time grows with the number of objects.
async fn decide(
    objects: CachedObjects,
    log: Log,
    quotas: Informer<ResourceQuota>,
    history: History,
    now: Timestamp,
) -> (Vec<(Name, Step)>, History) {
    let plan = move || {
        let skip = |error: &Error| tracing::warn!(%error, "skipping an object");
        let objects = objects.iter();
        let objects = objects.filter_map(|json| decode(&json).inspect_err(skip).ok());
        let quota = |namespace: &str| namespace_bytes_max(&quotas.list_namespace(namespace));
        (plan::steps(objects, &log, quota, &history, now), history)
    };
    // Fails only if the runtime is shutting down.
    tokio::task::spawn_blocking(plan).await.unwrap_or_default()
}

async fn read(service: &Service) -> Result<Log, Error> {
    if !service.is_created()
        && let Err(Error::Disabled(why)) = service.check_enabled().await
    {
        return Ok(Log::Disabled(why));
    }
    let (summaries, by) = (service.list().await?, impairments(service));
    Ok(match by == Impairments::default() {
        true => Log::Listed(summaries),
        false => Log::Impaired(summaries, by),
    })
}

fn impairments(service: &Service) -> Impairments {
    let damage = service
        .health()
        .into_iter()
        .flat_map(|health| health.damage);
    let damaged = damage.filter_map(|damage| match &damage.subject {
        Subject::Database(name) if damage.is_lost => Some((name.clone(), damage.to_string())),
        _ => None,
    });
    Impairments {
        full_servers: service.full_servers(),
        damaged: damaged.collect(),
    }
}

async fn within_limit<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| {
        Err(Error::Unknown(format!(
            "no response within {LOG_TIMEOUT:?}"
        )))
    };
    tokio::time::timeout(LOG_TIMEOUT, Box::pin(work))
        .await
        .unwrap_or_else(late)
}

async fn perform(
    service: &Service,
    client: kube::Client,
    name: &Name,
    step: &Step,
) -> Result<(), Error> {
    let api: Api<Database> = Api::namespaced(client, name.namespace());
    let params = PostParams::default();
    // After these, the next pass decides on the newer object.
    let unless_outdated = |result: kube::Result<Database>| match result {
        Err(error) if errors::is_conflict(&error) || errors::is_not_found(&error) => Ok(()),
        result => result.map(drop),
    };
    match step {
        Step::Purge(cached) => {
            // The cache may still show an object whose name now belongs to a new database.
            let is_deleted = async {
                let live = call(api.get_opt(name.name())).await?;
                Ok(live.is_some_and(|live| {
                    live.metadata.uid == cached.metadata.uid && plan::needs_purge(&live)
                }))
            };
            within_limit(service.delete_if(name, is_deleted)).await
        }
        Step::Release(object) => {
            let finalizers = object.metadata.finalizers.iter().flatten();
            let others: Vec<_> = finalizers.filter(|other| *other != FINALIZER).collect();
            let version = &object.metadata.resource_version;
            let patch = Patch::Merge(
                json!({"metadata": {"resourceVersion": version, "finalizers": others}}),
            );
            call(async {
                unless_outdated(
                    api.patch(name.name(), &PatchParams::default(), &patch)
                        .await,
                )
            })
            .await
        }
        Step::Adopt(kind) => {
            let mut object = Database::new(name, *kind);
            let histories = within_limit(service.histories(Some(name.namespace()))).await?;
            if let Some(found) = histories.iter().find(|one| one.name == *name) {
                let age = within_limit(service.now())
                    .await?
                    .duration_since(found.since);
                plan::keep_history(&mut object, age.unwrap_or_default(), found.bytes);
            }
            call(async {
                match api.create(&params, &object).await {
                    Err(error) if errors::is_already_exists(&error) => Ok(()),
                    result => result.map(drop),
                }
            })
            .await
        }
        Step::Report(object, status) => {
            let mut object = Database::clone(object);
            object.status = Some(status.as_ref().clone());
            call(async { unless_outdated(api.replace_status(name.name(), &params, &object).await) })
                .await
        }
    }
}
