//! The Ingresses whose class the gateway serves.

use super::certificates;
use crate::configs::Configs;
use crate::informers::Informers;
use euston_api::ingress;
use euston_client::{ChangeBatch, Informer, ObjectKey};
use euston_network::{Certificates, Routes};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long the first certificates may delay all connections.
const CERTIFICATES_MAX: Duration = Duration::from_secs(2);

struct IngressSync {
    configs: Arc<Configs>,
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
    routes: Arc<Routes>,
    certificates: Arc<Certificates>,
    /// Those that have certificates.
    encrypted: HashMap<ObjectKey, certificates::SecretWatch>,
    /// Counts those whose Secrets are being fetched.
    loading: TaskTracker,
}

/// Follows them until the informers stop. Cancels `loaded` once the gateway has the first routes and certificates.
pub(super) async fn follow(
    configs: Arc<Configs>,
    routes: Arc<Routes>,
    certificates: Arc<Certificates>,
    informers: Informers,
    loaded: CancellationToken,
) {
    // Services too: some have the gateway's port, and every route leads to one.
    if !informers.populated().await {
        return;
    }
    let (classes, ingresses) = (informers.classes, informers.ingresses);
    let (mut changed, mut reclassed) = (ingresses.subscribe(), classes.subscribe());
    let mut sync = IngressSync {
        configs,
        ingresses,
        classes,
        routes,
        certificates,
        encrypted: HashMap::new(),
        loading: TaskTracker::new(),
    };
    for ingress in sync.ingresses.list() {
        sync.take(ObjectKey::of(&ingress.metadata)).await;
    }
    sync.routes.set_loading(false);
    sync.loading.close();
    let _ = tokio::time::timeout(CERTIFICATES_MAX, sync.loading.wait()).await;
    loaded.cancel();
    loop {
        let batch = tokio::select! {
            batch = changed.next() => batch,
            // Classes rarely change, so recheck all Ingresses instead of keeping an index.
            batch = reclassed.next() => batch.map(|_| ChangeBatch::Relist),
        };
        match batch {
            None => return,
            Some(ChangeBatch::Keys(keys)) => {
                for key in keys {
                    sync.take(key).await;
                }
            }
            Some(ChangeBatch::Relist) => {
                let known = sync.encrypted.keys().cloned();
                let mut keys: Vec<ObjectKey> = known.collect();
                let there = sync.ingresses.list();
                keys.extend(there.iter().map(|ingress| ObjectKey::of(&ingress.metadata)));
                for key in keys {
                    sync.take(key).await;
                }
            }
        }
    }
}

impl IngressSync {
    /// Updates the gateway for one Ingress.
    async fn take(&mut self, key: ObjectKey) {
        let is_ours = |ingress: &Arc<Ingress>| {
            let class = ingress::class_of(ingress);
            let class = class.and_then(|class| self.classes.get("", class));
            class.is_some_and(|class| ingress::is_ours(&class))
        };
        let ingress = self.ingresses.get_key(&key).filter(is_ours);
        match &ingress {
            Some(ingress) => self.routes.apply(ingress),
            None => self.routes.remove(&key.namespace, &key.name),
        }
        let wanted = ingress.map(|ingress| certificates::wanted(&ingress));
        let wanted = wanted.unwrap_or_default();
        let following = self.encrypted.get(&key);
        if following.is_some_and(|following| following.wanted == wanted) {
            return;
        }
        if let Some(old) = self.encrypted.remove(&key) {
            old.end(&self.certificates).await;
        }
        if !wanted.is_empty() {
            let following = certificates::SecretWatch::begin(
                &self.configs,
                key.clone(),
                wanted,
                self.certificates.clone(),
                self.loading.token(),
            );
            self.encrypted.insert(key, following);
        }
    }
}
