//! The Ingresses whose class the gateway serves.

use super::certificates::CertificateSync;
use crate::configs::Configs;
use crate::informers::Informers;
use euston_api::gateway::Reservations;
use euston_api::ingress;
use euston_client::{ChangeBatch, Informer, ObjectKey};
use euston_network::{Certificates, Routes};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::coop::consume_budget;
use tokio_util::sync::CancellationToken;

/// How long the first certificates may delay all connections.
const CERTIFICATES_MAX: Duration = Duration::from_secs(2);

struct IngressSync {
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
    routes: Arc<Routes>,
    certificates: Arc<Certificates>,
    secrets: CertificateSync,
    served: HashMap<ObjectKey, Arc<Ingress>>,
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
    let renewed = configs.subscribe();
    let mut sync = IngressSync {
        ingresses,
        classes,
        routes,
        secrets: CertificateSync::new(configs, certificates.clone()),
        certificates,
        served: HashMap::new(),
    };
    sync.take_all().await;
    sync.routes.set_loading(false);
    let deadline = tokio::time::Instant::now() + CERTIFICATES_MAX;
    loop {
        if sync.secrets.is_loaded() {
            loaded.cancel();
        }
        let batch = tokio::select! {
            batch = changed.next() => batch,
            // Classes rarely change, so recheck all Ingresses instead of keeping an index.
            batch = reclassed.next() => batch.map(|_| ChangeBatch::Relist),
            secrets = renewed.next() => {
                for key in secrets {
                    sync.secrets.load(&key);
                    consume_budget().await;
                }
                continue;
            }
            () = tokio::time::sleep_until(deadline), if !loaded.is_cancelled() => {
                loaded.cancel();
                continue;
            }
        };
        match batch {
            None => return,
            Some(ChangeBatch::Keys(keys)) => sync.take_each(keys).await,
            Some(ChangeBatch::Relist) => sync.take_all().await,
        }
    }
}

impl IngressSync {
    async fn take_all(&mut self) {
        let reservations = Arc::new(Reservations::of(
            self.classes.list().iter().map(|class| &**class),
        ));
        self.routes.reserve(reservations.clone());
        self.certificates.reserve(reservations);
        let mut keys: Vec<_> = self.served.keys().cloned().collect();
        keys.extend(
            self.ingresses
                .list()
                .iter()
                .map(|ingress| ObjectKey::of(&ingress.metadata)),
        );
        self.take_each(keys).await;
    }

    async fn take_each(&mut self, keys: Vec<ObjectKey>) {
        for key in keys {
            self.take(key);
            consume_budget().await;
        }
    }

    /// Updates the gateway for one Ingress.
    fn take(&mut self, key: ObjectKey) {
        let is_ours = |ingress: &Arc<Ingress>| {
            let class = ingress::class_of(ingress);
            let class = class.and_then(|class| self.classes.get("", class));
            class.is_some_and(|class| ingress::is_ours(&class))
        };
        let (new, old) = (
            self.ingresses.get_key(&key).filter(is_ours),
            self.served.remove(&key),
        );
        let [before, after] = [&old, &new].map(|one| {
            let Ingress { metadata, spec, .. } = one.as_deref()?;
            Some((
                &metadata.uid,
                metadata.generation,
                &metadata.annotations,
                spec,
            ))
        });
        if before != after {
            match &new {
                Some(ingress) => self.routes.apply(ingress),
                None => self.routes.remove(&key.namespace, &key.name),
            }
            self.secrets.replace(&key, old.as_deref(), new.as_deref());
        }
        self.served.extend(new.map(|new| (key, new)));
    }
}
