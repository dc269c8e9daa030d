//! Runs on every server: keeps the table of kinds in sync with the cached
//! CustomResourceDefinitions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_custom::definition::{ESTABLISHED, is_true};
use euston_model::error::Result;
use euston_model::kind::Kind;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use super::kind;
use crate::outbound::webhook::Caller;
use crate::registry::Registry;
use crate::resources::table::ServedResource;
use crate::storage::{ObjectKey, ResourceCache, prefix};

/// The retry delay if a definition's objects could not be loaded.
const RETRY: Duration = Duration::from_secs(1);

/// The served state of one definition.
struct Served {
    /// The hash of the definition's fields that determine its kinds.
    made_of: MadeOf,
    caches: Vec<Arc<ResourceCache>>,
}

type MadeOf = [u8; 32];

/// Keeps the table in sync with the definitions.
pub struct Follower {
    registry: Arc<Registry>,
    /// Calls conversion webhooks.
    caller: Arc<Caller>,
    definitions: ServedResource,
    served: HashMap<String, Served>,
    /// The last processed revision of each definition. It avoids decoding them again, since they
    /// are large and rarely change.
    looked_at: HashMap<String, u64>,
}

impl Follower {
    /// Creates a follower of `definitions` that serves nothing yet. `caller` calls conversion
    /// webhooks.
    pub fn new(registry: Arc<Registry>, definitions: ServedResource, caller: Arc<Caller>) -> Self {
        Follower {
            registry,
            caller,
            definitions,
            served: HashMap::new(),
            looked_at: HashMap::new(),
        }
    }

    /// Runs until `shutdown`.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let mut changed = self.definitions.cache.subscribe();
        changed.mark_changed();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = changed.changed() => if changed.is_err() { return },
            }
            while let Err(error) = self.catch_up().await {
                tracing::warn!(%error, "failed to load custom resources; retrying");
                tokio::select! {
                    () = shutdown.cancelled() => return,
                    () = tokio::time::sleep(RETRY) => {}
                }
            }
        }
    }

    /// Updates the table from the current definitions.
    ///
    /// # Errors
    /// Fails if some definition's objects could not be loaded. The others are still served.
    pub async fn catch_up(&mut self) -> Result<()> {
        let snapshot = self.definitions.cache.snapshot();
        let there = |name: &String| snapshot.contains_key(&ObjectKey::new(None, name));
        self.looked_at.retain(|name, _| there(name));
        let gone: Vec<String> = self.served.keys().filter(|n| !there(n)).cloned().collect();
        for name in gone {
            self.replace(&name, None).await?;
        }
        let mut outcome = Ok(());
        for entry in snapshot.values() {
            let name = entry.name();
            if self.looked_at.get(name) == Some(&entry.revision) {
                continue;
            }
            // One that fails does not keep others from being served.
            match self.look(name, super::definition(entry)).await {
                Ok(()) => {
                    self.looked_at.insert(name.to_owned(), entry.revision);
                }
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Updates the served kinds of one definition.
    async fn look(
        &mut self,
        name: &str,
        definition: Option<CustomResourceDefinition>,
    ) -> Result<()> {
        let Some(definition) = definition.filter(|d| is_true(d, ESTABLISHED)) else {
            return match self.served.contains_key(name) {
                true => self.replace(name, None).await,
                false => Ok(()),
            };
        };
        let made_of = made_of(&definition);
        match self.served.get(name) {
            Some(served) if served.made_of == made_of => Ok(()),
            _ => self.replace(name, Some((made_of, definition))).await,
        }
    }

    async fn replace(
        &mut self,
        name: &str,
        new: Option<(MadeOf, CustomResourceDefinition)>,
    ) -> Result<()> {
        let storage = self.registry.storage();
        let new = match new {
            None => None,
            Some((made_of, definition)) => {
                let guard = format!("{}{name}", prefix(&self.definitions.kind));
                let kinds: Vec<Arc<Kind>> = kind::kinds(&definition, &guard, &self.caller)
                    .into_iter()
                    .map(Arc::new)
                    .collect();
                let caches = storage.attach(kinds).await?;
                Some(Served { made_of, caches })
            }
        };
        let old = self.served.remove(name);
        let old = old.map(|served| served.caches).unwrap_or_default();
        let attached = new.as_ref().map_or(&[][..], |served| &served.caches);
        self.registry.table().change(&old, attached);
        storage.detach(old).await;
        if let Some(served) = new {
            self.served.insert(name.to_owned(), served);
        }
        Ok(())
    }
}

/// Hashes the fields of a definition that determine its kinds.
fn made_of(definition: &CustomResourceDefinition) -> MadeOf {
    let status = definition.status.as_ref();
    let parts = (
        &definition.spec,
        status.and_then(|s| s.accepted_names.as_ref()),
        status.and_then(|s| s.stored_versions.as_ref()),
        is_true(definition, euston_custom::definition::TERMINATING),
    );
    Sha256::digest(serde_json::to_vec(&parts).unwrap_or_default()).into()
}
