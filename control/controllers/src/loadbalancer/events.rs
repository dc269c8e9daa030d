//! Records events for the [conflicts](super::conflicts) between Ingresses.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::gateway::{Precedence, Reservations};
use euston_api::ingress::{class_of, is_ours};
use euston_client::{ChangeBatch, EventRecorder, EventType, Informer, ObjectKey, reference};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

use super::conflicts::Claims;

/// Events expire after an hour, so those of lasting conflicts are recorded again.
pub(super) const REPEAT: Duration = Duration::from_secs(45 * 60);

/// Runs until the informers stop.
pub(super) async fn report(
    recorder: EventRecorder,
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
) {
    let is_served = |ingress: &Arc<Ingress>| {
        let class = class_of(ingress).and_then(|class| classes.get("", class));
        class.is_some_and(|class| is_ours(&class))
    };
    let add = |claims: &mut Claims, ingress: &Arc<Ingress>| {
        for conflict in claims.add(ingress) {
            let other = conflict
                .other
                .and_then(|other| ingresses.get(&other.namespace, &other.name));
            for about in other.iter().chain([ingress]) {
                recorder.event(
                    &reference(&**about),
                    EventType::Warning,
                    conflict.reason,
                    conflict.message.clone(),
                );
            }
        }
    };
    let (mut changed, mut reclassed) = (ingresses.subscribe(), classes.subscribe());
    let mut repeat = tokio::time::interval_at(tokio::time::Instant::now() + REPEAT, REPEAT);
    let mut claims = Claims::new(Reservations::default());
    let mut known = HashMap::<ObjectKey, Arc<Ingress>>::new();
    loop {
        let batch = tokio::select! {
            biased;
            batch = reclassed.next() => batch.map(|_| ChangeBatch::Relist),
            _ = repeat.tick() => Some(ChangeBatch::Relist),
            batch = changed.next() => batch,
        };
        let keys = match batch {
            None => return,
            Some(ChangeBatch::Keys(keys)) => keys,
            Some(ChangeBatch::Relist) => {
                claims = Claims::new(Reservations::of(
                    classes.list().iter().map(|class| &**class),
                ));
                known.clear();
                Vec::from_iter(
                    ingresses
                        .list()
                        .iter()
                        .map(|one| ObjectKey::of(&one.metadata)),
                )
            }
        };
        let mut added = Vec::new();
        for key in keys {
            let (old, new) = (
                known.remove(&key),
                ingresses.get_key(&key).filter(is_served),
            );
            let [before, after] = [&old, &new].map(|one| {
                one.as_ref()
                    .map(|one| (&one.metadata.uid, &one.metadata.annotations, &one.spec))
            });
            if before != after {
                old.iter().for_each(|old| claims.remove(old));
                added.extend(new.clone());
            }
            known.extend(new.map(|new| (key, new)));
        }
        added.sort_by_cached_key(|ingress| Precedence::of(ingress));
        added.iter().for_each(|ingress| add(&mut claims, ingress));
    }
}
