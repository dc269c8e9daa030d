//! Records events for what keeps an Ingress from working: a missing class, Service or Secret, or an unusable value.

use std::sync::Arc;
use std::time::Duration;

use euston_api::ingress::{class_of, secrets_of};
use euston_client::{EventRecorder, EventType, Informer, Next, ObjectKey, WorkQueue, reference};
use euston_gateway::annotations::{self, Defaults};
use euston_gateway::class;
use euston_gateway::ingress::{self, Problem, References};
use euston_gateway::model::Kind;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::events::REPEAT;
use crate::Shared;
use crate::error::Error;
use crate::gateway::secrets::{Fault, SecretChecks};
use crate::gateway::watch::{self, BY_REFERENCE};
use crate::run::{Reconcile, run_controller};

/// The objects of one manifest arrive in any order.
const GRACE: Duration = Duration::from_secs(2);

struct Problems {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
    secrets: SecretChecks,
}

/// The values of an Ingress in the index [`BY_REFERENCE`].
pub(super) fn references(one: &Ingress) -> Vec<String> {
    let namespace = one.metadata.namespace.as_deref().unwrap_or_default();
    let policy = annotations::read(Kind::Ingress, &one.metadata, Defaults::Euston).policy;
    let secrets = secrets_of(one);
    let services = ingress::backends(one).flat_map(|backend| &backend.service);
    let services = services.map(|service| watch::reference("Service", namespace, &service.name));
    let class = class_of(one).map(|class| watch::reference("IngressClass", "", class));
    secrets
        .map(|name| watch::reference("Secret", namespace, name))
        .chain(services)
        .chain(class)
        .chain(watch::policy_references(&policy, namespace))
        .collect()
}

/// Runs until shutdown.
pub(super) async fn report(
    shared: Arc<Shared>,
    recorder: EventRecorder,
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
) {
    let queue = WorkQueue::default();
    let changed = queue.clone();
    ingresses.on_change(move |delta| {
        let input = |one: &Arc<Ingress>| {
            (
                one.metadata.uid.clone(),
                one.metadata.generation,
                one.metadata.annotations.clone(),
            )
        };
        if let Some(new) = delta
            .new
            .filter(|_| delta.old.map(input) != delta.new.map(input))
        {
            changed.add_after(ObjectKey::of(&new.metadata), GRACE);
        }
    });
    let naming = |kind: &'static str| {
        let (queue, ingresses) = (queue.clone(), ingresses.clone());
        move |meta: Option<&ObjectMeta>| {
            let named = meta
                .map(ObjectKey::of)
                .map(|key| watch::reference(kind, &key.namespace, &key.name));
            for one in named
                .iter()
                .flat_map(|named| ingresses.by_index(BY_REFERENCE, named))
            {
                queue.add_after(ObjectKey::of(&one.metadata), GRACE);
            }
        }
    };
    let (class, service, secret) = (naming("IngressClass"), naming("Service"), naming("Secret"));
    classes.on_change(move |delta| class(delta.latest().map(|one| &one.metadata)));
    shared
        .informers
        .services
        .on_change(move |delta| service(delta.latest().map(|one| &one.metadata)));
    shared
        .informers
        .secrets
        .on_change(move |delta| secret(delta.latest().map(|one| &one.metadata)));
    let controller = Problems {
        secrets: SecretChecks::new(shared.clone()),
        shared: shared.clone(),
        recorder,
        ingresses,
        classes,
    };
    run_controller("ingress-problems", queue, 1, &shared, controller).await;
}

impl References for Problems {
    fn class(&self, name: &str) -> Option<Arc<IngressClass>> {
        self.classes.get("", name)
    }

    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.shared.informers.services.get(namespace, name)
    }

    fn has_secret(&self, namespace: &str, name: &str) -> bool {
        self.shared.informers.secrets.get(namespace, name).is_some()
    }
}

impl Reconcile for Problems {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(one) = self.ingresses.get_key(key) else {
            return Ok(Next::Done);
        };
        let mut found = ingress::problems(&one, self);
        if class_of(&one)
            .and_then(|name| class::defaults(&*self.class(name)?))
            .is_some()
        {
            let policy = annotations::read(Kind::Ingress, &one.metadata, Defaults::Euston).policy;
            let mut note = |reason, fault| {
                if let Some(Fault::Invalid(message)) = fault {
                    found.push(Problem { reason, message });
                }
            };
            for name in secrets_of(&one) {
                note(
                    "InvalidCertificate",
                    self.secrets.certificate(&key.namespace, name).await?,
                );
            }
            if let Some(auth) = &policy.basic_auth {
                note(
                    "InvalidPasswords",
                    self.secrets.passwords(&key.namespace, auth).await?,
                );
            }
            let why = |key| {
                format!(
                    "The gateway cannot enforce the annotation {key}, so every request gets 403; correct or remove it"
                )
            };
            note(
                "RestrictionNotEnforced",
                policy.unenforced.map(why).map(Fault::Invalid),
            );
        }
        for problem in &found {
            self.recorder.event(
                &reference(&*one),
                EventType::Warning,
                problem.reason,
                problem.sentence(),
            );
        }
        // A certificate expires without any change.
        Ok(
            match found.is_empty() && secrets_of(&one).next().is_none() {
                true => Next::Done,
                false => Next::After(REPEAT),
            },
        )
    }
}
