//! The Database controller. It reads the whole data log's summary in each pass, because the log has no watch.

use std::time::{Duration, Instant};

use euston_client::{Api, Informer, Selection, errors};
use euston_data::{Error, Name};
use euston_data_log::Service;
use euston_kinds::data::{Database, FINALIZER};
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::catalog::call;
use super::limits::namespace_bytes_max;
use super::plan::{self, History, Log, Step};

/// The least time between passes.
const PAUSE: Duration = Duration::from_secs(1);
/// Added for each database after a pass without work, so that many idle ones cost little.
const PAUSE_PER_DATABASE: Duration = Duration::from_micros(400);
/// Between passes without work while objects exist and the log does not, when each pass lists the nodes.
const PAUSE_WITHOUT_LOG: Duration = Duration::from_secs(3);
/// Writes in one pass. The rest waits for the next.
const STEPS_MAX: usize = 100;
const STEPS_AT_ONCE: usize = 8;
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
/// An outage of the log is reported after this time, so that an election causes no writes.
const OUTAGE_GRACE: Duration = Duration::from_secs(10);

/// Runs until it is dropped. `client` needs the rights of [`super::api_client`].
pub(crate) async fn run(service: Service, client: kube::Client) {
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let databases = Informer::<Database>::start(client.clone(), Selection::all(), stop.clone());
    let quotas = Informer::<ResourceQuota>::start(client.clone(), Selection::all(), stop);
    // False only after `stop`.
    let _ = databases.synced().await && quotas.synced().await;
    let (mut history, mut responded) = (History::default(), Instant::now());
    let mut pause = PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        pause = PAUSE;
        // Before the log is read, so that the log is at least as new as each status.
        let objects = databases.list();
        if objects.is_empty() && !service.is_created() {
            responded = Instant::now();
            continue;
        }
        let log = match within_limit(read(&service)).await {
            Ok(log) => {
                responded = Instant::now();
                log
            }
            Err(error) => {
                tracing::debug!(%error, "cannot list the databases");
                if responded.elapsed() < OUTAGE_GRACE {
                    continue;
                }
                Log::Unavailable
            }
        };
        let now = Timestamp::now();
        history.prune(&objects, now);
        let quota = |namespace: &str| namespace_bytes_max(&quotas.list_namespace(namespace));
        let mut steps = plan::steps(&objects, &log, quota, &history, now);
        if steps.is_empty() {
            pause = if service.is_created() {
                PAUSE
            } else {
                PAUSE_WITHOUT_LOG
            };
            pause +=
                PAUSE_PER_DATABASE.saturating_mul(objects.len().try_into().unwrap_or(u32::MAX));
        }
        steps.truncate(STEPS_MAX);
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

async fn read(service: &Service) -> Result<Log, Error> {
    if !service.is_created()
        && let Err(Error::Disabled(why)) = service.check_enabled().await
    {
        return Ok(Log::Disabled(why));
    }
    service.list().await.map(Log::Listed)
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
            let live = call(api.get_opt(name.name())).await?;
            if live.is_some_and(|live| {
                live.metadata.uid == cached.metadata.uid && plan::needs_purge(&live)
            }) {
                within_limit(service.delete(name)).await?;
                tracing::info!(database = %name, "deleted the content of a deleted Database");
            }
            Ok(())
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
            let object = Database::new(name, *kind);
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
