//! Maintains the histories, and tells namespaces of deleted databases that were erased early.

use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime};

use euston_apiserver::ApiServer;
use euston_client::{EventRecorder, EventType, reference};
use euston_data::names::{DATABASES, GROUP};
use euston_data::{Error, Kind, Name};
use euston_data_log::Service;
use euston_kinds::data::Database;

use crate::catalog::api_client;

/// The least time between passes, and the time while nothing changes.
const PAUSE: Duration = Duration::from_secs(3);
const IDLE_PAUSE: Duration = Duration::from_secs(60);
/// Added for each database, so that many idle ones cost little.
const PAUSE_PER_DATABASE: Duration = Duration::from_millis(2);
/// A new leader records no Event for an older eviction.
const EVICTION_AGE_MAX: Duration = Duration::from_secs(3600);

/// Runs until it is dropped.
pub(crate) async fn run(service: Service, api: ApiServer) {
    let (mut count, mut settled, mut passed_at) = (0, None, Instant::now());
    let (events, mut reported) = (
        EventRecorder::new(api_client(&api), "database-controller", None),
        HashSet::new(),
    );
    loop {
        tokio::time::sleep(PAUSE + PAUSE_PER_DATABASE * count).await;
        if !service.is_created() {
            continue;
        }
        let Ok(position) = service.position().await else {
            continue;
        };
        let is_off = service
            .health()
            .is_some_and(|health| health.history_off.is_some());
        let inputs = Some((
            position,
            api.cached(GROUP, DATABASES).count_and_revision(),
            is_off,
        ));
        if inputs == settled && passed_at.elapsed() < IDLE_PAUSE {
            continue;
        }
        let told = report_evictions(&service, &events, &mut reported).await;
        match told.and(service.maintain_history_by_age().await) {
            Ok(found) => {
                (count, settled, passed_at) =
                    (found.try_into().unwrap_or(u32::MAX), inputs, Instant::now())
            }
            Err(error) => {
                tracing::warn!(%error, "cannot maintain the history of a database; retrying")
            }
        }
    }
}

async fn report_evictions(
    service: &Service,
    events: &EventRecorder,
    reported: &mut HashSet<(Name, SystemTime)>,
) -> Result<(), Error> {
    let (all, now) = (service.evictions().await?, service.now().await?);
    let recent = all
        .into_iter()
        .filter(|one| now < one.at + EVICTION_AGE_MAX);
    let recent = HashSet::from_iter(recent.map(|one| (one.name, one.at)));
    for (name, _) in recent.difference(reported) {
        events.event(
            &reference(&Database::new(name, Kind::SQLite)),
            EventType::Warning,
            "DeletedDatabaseErased",
            "Its deletion can no longer be undone, because a server was short of space",
        );
    }
    *reported = recent;
    Ok(())
}
