//! Serves [`euston_api::config_changes`].

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use euston_access::{Action, RequestAttributes, User};
use euston_api::config_changes::{AFTER, ConfigChanges, KEEPALIVE};
use euston_model::error::{ApiError, Result};
use futures::StreamExt;
use tokio::time::{Instant, sleep, sleep_until};

use super::Api;
use super::codec::delivery::{self, Late};
use super::codec::respond;
use super::request::Query;
use super::stream_slots::tenant;
use super::verbs::list::WAIT_FOR_VERSION;
use crate::access::Access;
use crate::registry::Registry;
use crate::storage::ResourceCache;

/// The client then connects and authenticates again.
const DURATION: Duration = Duration::from_secs(300);
/// Every change wakes the stream of every node, so a burst is read at this interval.
const GATHER: Duration = Duration::from_millis(20);

struct Stream {
    registry: Arc<Registry>,
    access: Arc<Access>,
    user: User,
    /// ConfigMaps and Secrets.
    caches: [Arc<ResourceCache>; 2],
    /// `None` if the client's position is unknown.
    after: Option<u64>,
    next_keepalive: Instant,
}

impl Api {
    pub(super) async fn config_changes(&self, user: &User, query: &Query) -> Result<Response> {
        let (after, slot) = (
            query.number(AFTER)?,
            self.streams.acquire(&tenant(user, None))?,
        );
        let cache = |plural| {
            let row = self.registry.resource("", "v1", plural);
            row.map(|row| row.cache).ok_or_else(ApiError::no_such_path)
        };
        let revision = self.registry.storage().fresh().await?;
        let stream = Stream {
            registry: self.registry.clone(),
            access: self.access.clone(),
            user: user.clone(),
            caches: [cache("configmaps")?, cache("secrets")?],
            // A later revision belongs to a history that a recovery has discarded.
            after: after.filter(|after| *after <= revision),
            next_keepalive: Instant::now(),
        };
        let lines = futures::stream::unfold(stream, |mut stream| async move {
            Some((stream.next().await, stream))
        });
        let lines = lines
            .take_until(self.shutdown.clone().cancelled_owned())
            .take_until(sleep(DURATION));
        let body = delivery::body(
            lines,
            slot,
            Instant::now() + DURATION + KEEPALIVE,
            Late::Ends,
        );
        Ok(respond::streamed("application/json", body))
    }
}

impl Stream {
    async fn next(&mut self) -> Result<Bytes> {
        loop {
            let [mut maps, mut secrets] = self.caches.each_ref().map(|cache| cache.subscribe());
            let changes = self.take().await?;
            let is_empty = changes.config_maps.is_empty() && changes.secrets.is_empty();
            if !is_empty || changes.reset || Instant::now() >= self.next_keepalive {
                self.next_keepalive = Instant::now() + KEEPALIVE;
                let mut line = serde_json::to_vec(&changes).map_err(ApiError::internal)?;
                line.push(b'\n');
                return Ok(line.into());
            }
            sleep(GATHER).await;
            tokio::select! {
                _ = maps.changed() => {}
                _ = secrets.changed() => {}
                () = sleep_until(self.next_keepalive) => {}
            }
        }
    }

    async fn take(&mut self) -> Result<ConfigChanges> {
        let [maps, secrets] = self
            .caches
            .each_ref()
            .map(|cache| cache.snapshot_and_cursor().1);
        // Caches advance one by one, and authorization needs the pods and Ingresses of the same revision.
        let revision = self
            .registry
            .storage()
            .wait_for(maps.max(secrets), WAIT_FOR_VERSION)
            .await?;
        let [maps, secrets] = self
            .caches
            .each_ref()
            .map(|cache| self.changed(cache, revision));
        self.after = Some(revision);
        Ok(ConfigChanges {
            revision,
            reset: maps.is_none() || secrets.is_none(),
            config_maps: maps.unwrap_or_default(),
            secrets: secrets.unwrap_or_default(),
        })
    }

    /// The user's objects that changed up to `revision`; `None` if the cache no longer has all changes.
    fn changed(&self, cache: &ResourceCache, revision: u64) -> Option<Vec<(String, String)>> {
        let mut cursor = cache.cursor_after(self.after?).ok()?;
        let (changes, _) = cache.changes(&mut cursor, usize::MAX, usize::MAX).ok()?;
        let changes = changes
            .iter()
            .take_while(|change| change.revision <= revision);
        let allowed = changes.filter_map(|change| {
            let entry = change.new.as_ref().or(change.old.as_ref())?;
            let (namespace, name) = (entry.namespace(), entry.name());
            let action = Action {
                verb: "watch",
                resource: &cache.kind().names.plural,
                namespace,
                name,
                ..Action::default()
            };
            let is_allowed = self
                .access
                .may(&self.user, &RequestAttributes::Resource(action));
            is_allowed.then(|| (namespace.to_owned(), name.to_owned()))
        });
        Some(allowed.collect())
    }
}
