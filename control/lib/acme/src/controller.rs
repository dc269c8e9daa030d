//! Follows Ingresses, Gateways and the Secrets of their certificates, and places orders.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use euston_client::errors::is_not_found;
use euston_client::{
    Api, EventRecorder, EventType, Informer, Next, ObjectKey, Selection, WorkQueue, run_workers,
    without_managed_fields,
};
use euston_gateway::api::Gateway;
use euston_gateway::ingress::wants_acme;
use euston_tls::Certificate;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::DeleteParams;
use kube::core::PartialObjectMeta;
use kube::{Client, ResourceExt};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::attempt::{Attempt, Progress};
use crate::metrics::{self, Statuses};
use crate::plan::{self, DIRECTORY, MANAGED, Plan};
use crate::record::Record;
use crate::renewal::Suggestions;
use crate::requester::{self, Requester};
use crate::session::Session;
use crate::store::{self, ORDER_FOR, Store, Stored};
use crate::{Issuer, solver};

const COMPONENT: &str = "acme-controller";
const WORKERS: usize = 4;
/// Index of Ingresses by the `namespace/name` of each Secret that they request or are a solver for.
const BY_SECRET: &str = "secret";
/// Timers do not follow the wall clock, which may be corrected.
const RECHECK_MAX: Duration = Duration::from_secs(3600);
/// The removal of a Secret without the label is not watched.
const RECHECK_REJECTED: Duration = Duration::from_secs(120);

struct Controller {
    client: Client,
    issuer: Option<Issuer>,
    ingresses: Informer<Ingress>,
    gateways: Informer<Gateway>,
    events: EventRecorder,
    store: Store,
    suggestions: Suggestions,
    statuses: Arc<Statuses>,
    account: tokio::sync::Mutex<()>,
}

/// The Secrets that an Ingress concerns. An entry of `spec.tls` without one, or no entry, has the empty name.
fn secrets_of(ingress: &Ingress) -> Vec<ObjectKey> {
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let requested =
        plan::requests(ingress).map(|tls| tls.secret_name.as_deref().unwrap_or_default());
    let mut names: Vec<&str> = requested.collect();
    if names.is_empty() && wants_acme(&ingress.metadata) {
        names.push("");
    }
    names.extend(solver::secret_of(ingress).map(String::as_str));
    names
        .into_iter()
        .map(|name| ObjectKey::new(namespace, name))
        .collect()
}

/// The same for a Gateway.
fn secrets_of_gateway(gateway: &Gateway) -> Vec<ObjectKey> {
    let namespace = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let mut names = Vec::from_iter(
        requester::listeners(gateway)
            .into_iter()
            .map(|(name, _)| name),
    );
    if names.is_empty() && wants_acme(&gateway.metadata) {
        names.push(String::new());
    }
    names
        .iter()
        .map(|name| ObjectKey::new(namespace, name))
        .collect()
}

/// Runs until `shutdown`. Without an issuer, it only reports the objects that ask for certificates.
#[inline(never)]
pub fn run(
    client: Client,
    issuer: Option<Issuer>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let queue = WorkQueue::default();
        let ingresses = Informer::builder(Api::<Ingress>::all(without_managed_fields(&client)))
            .trim(|ingress| ingress.spec.iter_mut().for_each(|spec| spec.rules = None))
            .index(BY_SECRET, |ingress| {
                secrets_of(ingress)
                    .iter()
                    .map(ObjectKey::to_string)
                    .collect()
            })
            .start(shutdown.clone());
        let gateways = Informer::builder(Api::<Gateway>::all(without_managed_fields(&client)))
            .optional()
            .index(BY_SECRET, |gateway| {
                secrets_of_gateway(gateway)
                    .iter()
                    .map(ObjectKey::to_string)
                    .collect()
            })
            .start(shutdown.clone());
        let changed = queue.clone();
        gateways.on_change(move |delta| {
            // The status changes with every route.
            let input =
                |one: &Arc<Gateway>| (one.metadata.generation, one.metadata.annotations.clone());
            if delta.old.map(input) != delta.new.map(input) {
                let versions = delta.old.into_iter().chain(delta.new);
                versions
                    .flat_map(|one| secrets_of_gateway(one))
                    .for_each(|key| changed.add(key));
            }
        });
        let selection = Selection::labels(MANAGED);
        let secrets: Informer<PartialObjectMeta<Secret>> =
            Informer::start(without_managed_fields(&client), selection, shutdown.clone());
        let changed = queue.clone();
        ingresses.on_change(move |delta| {
            let versions = delta.old.into_iter().chain(delta.new);
            versions
                .flat_map(|one| secrets_of(one))
                .for_each(|key| changed.add(key));
        });
        let changed = queue.clone();
        secrets.on_change(move |delta| {
            if let Some(secret) = delta.latest() {
                changed.add(ObjectKey::of(&secret.metadata));
            }
        });
        let selection = Selection::labels(ORDER_FOR);
        let records: Informer<PartialObjectMeta<Secret>> =
            Informer::start(without_managed_fields(&client), selection, shutdown.clone());
        let changed = queue.clone();
        records.on_change(move |delta| {
            if let Some(key) = delta.latest().and_then(|one| store::target(&one.metadata)) {
                changed.add(key);
            }
        });
        if !(ingresses.synced().await && gateways.synced().await) {
            return;
        }
        let controller = Arc::new(Controller {
            events: EventRecorder::new(client.clone(), COMPONENT, None),
            store: Store::new(client.clone()),
            client,
            issuer,
            ingresses,
            gateways,
            suggestions: Suggestions::default(),
            statuses: metrics::export(),
            account: tokio::sync::Mutex::default(),
        });
        let reconcile = move |key: ObjectKey| {
            let controller = controller.clone();
            async move { Box::pin(controller.reconcile(&key)).await }
        };
        run_workers(COMPONENT, queue, WORKERS, shutdown, reconcile).await;
    })
}

impl Controller {
    async fn reconcile(&self, key: &ObjectKey) -> anyhow::Result<Next> {
        let concerned = self.ingresses.by_index(BY_SECRET, &key.to_string());
        let (solvers, ingresses): (Vec<_>, Vec<_>) = concerned
            .into_iter()
            .partition(|one| solver::secret_of(one).is_some());
        let gateways = self.gateways.by_index(BY_SECRET, &key.to_string());
        let requesters = ingresses
            .iter()
            .map(|one| Requester::ingress(one, &key.name));
        let requesters = Vec::from_iter(
            requesters.chain(
                gateways
                    .iter()
                    .map(|one| Requester::gateway(one, &key.name)),
            ),
        );
        if requesters.is_empty() {
            self.statuses.lock().remove(key);
            self.suggestions.forget(key);
            self.store.forget(key);
        }
        let stored = self.store.load(key).await;
        let stored = stored.inspect_err(|error| self.store_failed(key, &requesters, error))?;
        self.delete_solvers(key, &solvers, &stored.record).await?;
        let why = match (&self.issuer, requesters.first()) {
            (_, None) => {
                self.store.delete(key, &stored).await?;
                return Ok(Next::Done);
            }
            (None, _) => "the servers run without --acme-directory",
            _ if key.name.is_empty() => {
                "spec.tls needs entries with hosts and a secretName, or a Gateway an HTTPS listener with a Secret in its namespace"
            }
            (Some(issuer), Some(owner)) => {
                return Box::pin(self.maintain(issuer, key, owner, &requesters, stored)).await;
            }
        };
        self.warn(key, &requesters, why);
        Ok(Next::Done)
    }

    /// Deletes all but the solver of the order in progress.
    async fn delete_solvers(
        &self,
        key: &ObjectKey,
        solvers: &[Arc<Ingress>],
        record: &Record,
    ) -> kube::Result<()> {
        let open = record.order.as_ref().filter(|order| order.chain.is_none());
        let needed = open.map(|order| solver::name(&key.name, &order.url));
        let api: Api<Ingress> = Api::namespaced(self.client.clone(), &key.namespace);
        for solver in solvers.iter().filter(|one| one.metadata.name != needed) {
            match api
                .delete(&solver.name_any(), &DeleteParams::default())
                .await
            {
                Err(error) if !is_not_found(&error) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Keeps the certificate of a Secret, or makes an attempt to obtain one if that is due.
    async fn maintain(
        &self,
        issuer: &Issuer,
        key: &ObjectKey,
        owner: &Requester,
        requesters: &[Requester],
        mut stored: Stored,
    ) -> anyhow::Result<Next> {
        let directory = &issuer.directory;
        let hosts = requesters
            .iter()
            .flat_map(|one| one.hosts.clone())
            .collect();
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &key.namespace);
        let secret = secrets.get_opt(&key.name).await?;
        let chain = secret.as_ref().and_then(plan::chain);
        let certificate = chain.and_then(|chain| Certificate::parse(chain).ok());
        let expires = certificate.as_ref().map(|one| one.not_after);
        self.statuses.lock().entry(key.clone()).or_default().expires = expires;

        let issued_by = secret
            .as_ref()
            .and_then(|one| one.annotations().get(DIRECTORY));
        let suggestion = match chain {
            Some(chain)
                if issued_by == Some(directory)
                    && expires > Some(SystemTime::from(euston_clock::now())) =>
            {
                self.suggestions.get(issuer, key, chain).await
            }
            _ => None,
        };
        let (suggested, now) = (
            suggestion.as_ref().and_then(|one| one.renew_at),
            SystemTime::from(euston_clock::now()),
        );
        let fingerprint = certificate.map(|one| one.fingerprint().to_string());
        let record = &stored.record;
        let is_current = record.serves(directory, &hosts);
        // A renewal that has begun is completed even if the CA's suggestion is no longer known.
        let is_renewing = is_current && record.order.is_some() && record.renews == fingerprint;
        let renews = match plan::plan(&hosts, secret.as_ref(), directory, suggested, now) {
            Plan::Keep(left) if !is_renewing => {
                self.store.delete(key, &stored).await?;
                self.set_failed_at(key, None);
                let check =
                    suggestion.map(|one| one.next_check.saturating_duration_since(Instant::now()));
                return Ok(Next::After(
                    left.min(check.unwrap_or(left)).min(RECHECK_MAX),
                ));
            }
            Plan::Reject(why) => {
                self.set_failed_at(key, Some(now));
                self.warn(key, requesters, &why);
                return Ok(Next::After(RECHECK_REJECTED));
            }
            Plan::Keep(_) | Plan::Renew => fingerprint,
            Plan::Order => None,
        };
        if !is_current {
            stored.record = Record::new(directory, hosts);
        }
        if stored.record.order.is_none() {
            stored.record.renews = renews;
        }
        self.set_failed_at(key, stored.record.failed_at);
        if let Some(left) = stored.record.wait(now) {
            return Ok(Next::After(left.min(RECHECK_MAX)));
        }
        let is_renewal = stored.record.renews.is_some();
        let attempt = Attempt {
            client: &self.client,
            store: &self.store,
            account: &self.account,
            session: Session::new(issuer),
            key,
            secret: secret.as_ref(),
            owner: &owner.object,
            replaces: suggestion.map(|one| one.id).filter(|_| is_renewal),
        };
        Box::pin(self.attempt(&attempt, requesters, stored)).await
    }

    /// Runs an attempt, and stores and reports its result.
    async fn attempt(
        &self,
        attempt: &Attempt<'_>,
        requesters: &[Requester],
        mut stored: Stored,
    ) -> anyhow::Result<Next> {
        let key = attempt.key;
        let (why, delay) = match attempt.run(&mut stored).await {
            Ok(Progress::Done) => {
                let names = Vec::from_iter(stored.record.hosts.iter().cloned()).join(", ");
                let message = format!(
                    "The Secret {:?} has a new certificate for {names}",
                    &*key.name
                );
                self.report(requesters, EventType::Normal, "CertificateIssued", &message);
                // The change of the Secret queues the key again.
                self.store.delete(key, &stored).await?;
                return Ok(Next::After(RECHECK_MAX));
            }
            Ok(Progress::Waiting(delay)) => (
                None,
                stored
                    .record
                    .postpone(delay, SystemTime::from(euston_clock::now())),
            ),
            Err(failure) => {
                let (why, delay) = attempt.record(&failure, &mut stored.record);
                (Some(why), delay)
            }
        };
        let saved = self.store.save(key, &mut stored).await;
        if let Some(why) = why.filter(|_| !saved.as_ref().is_err_and(store::is_outdated)) {
            let why = format!(
                "{why}; retrying in {:#}",
                jiff::SignedDuration::try_from(delay)?
            );
            tracing::warn!(secret = %key, error = why, "cannot obtain a certificate");
            self.set_failed_at(key, stored.record.failed_at);
            self.warn(key, requesters, &why);
        }
        saved?;
        Ok(Next::After(delay.min(RECHECK_MAX)))
    }

    fn set_failed_at(&self, key: &ObjectKey, time: Option<SystemTime>) {
        if let Some(status) = self.statuses.lock().get_mut(key) {
            status.failed_at = time;
        }
    }

    fn store_failed(&self, key: &ObjectKey, requesters: &[Requester], error: &kube::Error) {
        // Other errors, such as those during a leader change, pass without the user's action.
        let status = euston_client::errors::status(error);
        if status.is_some_and(|status| matches!(status.code, 400 | 403 | 422)) {
            self.set_failed_at(key, Some(SystemTime::from(euston_clock::now())));
            let why = format!("cannot store the order: {}", store::message(error));
            self.warn(key, requesters, &why);
        }
    }

    fn warn(&self, key: &ObjectKey, requesters: &[Requester], why: &str) {
        let message = format!(
            "Cannot obtain a certificate for the Secret {:?}: {why}",
            &*key.name
        );
        self.report(
            requesters,
            EventType::Warning,
            "CertificateFailed",
            &message,
        );
    }

    fn report(&self, requesters: &[Requester], kind: EventType, reason: &str, message: &str) {
        for requester in requesters {
            self.events
                .event(&requester.object, kind, reason, message.to_owned());
        }
    }
}
