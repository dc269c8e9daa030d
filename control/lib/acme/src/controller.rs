//! Follows Ingresses and the Secrets of their certificates, and places orders.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use euston_client::errors::is_not_found;
use euston_client::{
    Api, EventRecorder, EventType, Informer, Next, ObjectKey, Selection, WorkQueue, reference,
    run_workers, without_managed_fields,
};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::core::PartialObjectMeta;
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::order::{self, Issued};
use crate::plan::{self, DIRECTORY, MANAGED, Plan};
use crate::{Issuer, account, solver};

const COMPONENT: &str = "acme-controller";
const WORKERS: usize = 4;
/// Index of Ingresses by the `namespace/name` of each Secret that they request or are a solver for.
const BY_SECRET: &str = "secret";
/// The time that nodes get to see a solver. A failed validation counts against the CA's rate limits.
const PROPAGATION: Duration = Duration::from_secs(2);
/// Leaves time to save the certificate within the work queue's limit on one reconciliation.
const ORDER_TIMEOUT: Duration = Duration::from_secs(90);
const SAVE_ATTEMPTS: u32 = 5;
/// Timers do not follow the wall clock, which may be corrected.
const RECHECK_MAX: Duration = Duration::from_secs(3600);

/// Failed orders in a row for one set of hosts.
struct Failures {
    hosts: BTreeSet<String>,
    count: u32,
    retry_at: Instant,
}

struct Controller {
    client: Client,
    issuer: Option<Issuer>,
    ingresses: Informer<Ingress>,
    events: EventRecorder,
    failures: Mutex<HashMap<ObjectKey, Failures>>,
    /// Held while the account is opened, so that only one is registered.
    account: tokio::sync::Mutex<()>,
}

/// The Secrets that an Ingress concerns. An entry of `spec.tls` without one, or no entry, has the empty name.
fn secrets_of(ingress: &Ingress) -> Vec<ObjectKey> {
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let requested =
        plan::requests(ingress).map(|tls| tls.secret_name.as_deref().unwrap_or_default());
    let mut names: Vec<&str> = requested.collect();
    if names.is_empty() && plan::is_opted_in(ingress) {
        names.push("");
    }
    names.extend(solver::secret_of(ingress).map(String::as_str));
    names
        .into_iter()
        .map(|name| ObjectKey::new(namespace, name))
        .collect()
}

/// Runs until `shutdown`. Without an issuer, it only reports the Ingresses that ask for certificates.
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
        if !ingresses.synced().await {
            return;
        }
        let controller = Arc::new(Controller {
            events: EventRecorder::new(client.clone(), COMPONENT, None),
            client,
            issuer,
            ingresses,
            failures: Mutex::default(),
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
        // No order for this Secret is under way, so they are left from one that ended.
        let api: Api<Ingress> = Api::namespaced(self.client.clone(), &key.namespace);
        for solver in solvers {
            match api
                .delete(&solver.name_any(), &DeleteParams::default())
                .await
            {
                Err(error) if is_not_found(&error) => {}
                deleted => drop(deleted?),
            }
        }
        let Some(owner) = ingresses.first() else {
            self.failures.lock().remove(key);
            return Ok(Next::Done);
        };
        let report = |kind: EventType, reason: &str, message: String| {
            for ingress in &ingresses {
                self.events
                    .event(&reference(&**ingress), kind, reason, message.clone());
            }
        };
        let warn = |why: &str| {
            let message = format!(
                "Cannot obtain a certificate for the Secret {:?}: {why}",
                &*key.name
            );
            report(EventType::Warning, "CertificateFailed", message);
        };
        let issuer = match (&self.issuer, key.name.is_empty()) {
            (Some(issuer), false) => issuer,
            (None, _) => {
                warn("the servers run without --acme-directory");
                return Ok(Next::Done);
            }
            (_, true) => {
                warn("spec.tls needs entries with hosts and a secretName");
                return Ok(Next::Done);
            }
        };
        let hosts = plan::hosts(ingresses.iter().map(|one| &**one), &key.name);
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &key.namespace);
        let secret = secrets.get_opt(&key.name).await?;
        match plan::plan(
            &hosts,
            secret.as_ref(),
            &issuer.directory,
            SystemTime::now(),
        ) {
            Plan::Keep(left) => {
                self.failures.lock().remove(key);
                return Ok(Next::After(left.min(RECHECK_MAX)));
            }
            Plan::Reject(why) => {
                warn(&why);
                // The removal of a Secret without the label is not watched.
                return Ok(Next::After(plan::retry_delay(1)));
            }
            Plan::Order => {}
        }
        let previous = self
            .failures
            .lock()
            .get(key)
            .filter(|failed| failed.hosts == hosts)
            .map(|failed| (failed.count, failed.retry_at));
        if let Some((_, retry_at)) = previous.filter(|(_, at)| *at > Instant::now()) {
            return Ok(Next::After(retry_at - Instant::now()));
        }
        let obtain = async {
            let issued = timeout(
                ORDER_TIMEOUT,
                Box::pin(self.order(issuer, owner, key, &hosts)),
            )
            .await;
            let issued =
                issued.map_err(|_| anyhow!("the order took longer than {ORDER_TIMEOUT:?}"))??;
            save(&secrets, &key.name, secret.is_none(), issuer, &issued).await?;
            // Without this, a wrong clock would cause an order after each order.
            plan::time_to_renewal(&issued.chain, &hosts, SystemTime::now())
                .context("the new certificate lacks a host or is already due for renewal; check the server's clock")
        };
        match obtain.await {
            Ok(left) => {
                self.failures.lock().remove(key);
                let names = Vec::from_iter(hosts).join(", ");
                let message = format!(
                    "The Secret {:?} has a new certificate for {names}",
                    &*key.name
                );
                report(EventType::Normal, "CertificateIssued", message);
                Ok(Next::After(left.min(RECHECK_MAX)))
            }
            Err(error) => {
                let count = previous.map_or(1, |(count, _)| count.saturating_add(1));
                let delay = plan::retry_delay(count);
                let why = format!(
                    "{error:#}; retrying in {:#}",
                    jiff::SignedDuration::try_from(delay)?
                );
                tracing::warn!(secret = %key, error = why, "cannot obtain a certificate");
                warn(&why);
                let retry_at = Instant::now() + delay;
                self.failures.lock().insert(
                    key.clone(),
                    Failures {
                        hosts,
                        count,
                        retry_at,
                    },
                );
                Ok(Next::After(delay))
            }
        }
    }

    /// Creating the solver queues `key` again, and that reconciliation deletes it.
    async fn order(
        &self,
        issuer: &Issuer,
        owner: &Ingress,
        key: &ObjectKey,
        hosts: &BTreeSet<String>,
    ) -> anyhow::Result<Issued> {
        let account = {
            let _only_one = self.account.lock().await;
            account::open(&self.client, issuer).await?
        };
        let (order, challenges) = order::begin(&account, hosts).await?;
        if !challenges.is_empty() {
            let api: Api<Ingress> = Api::namespaced(self.client.clone(), &key.namespace);
            let solver = solver::ingress(owner, &key.name, &challenges)?;
            let created = api.create(&PostParams::default(), &solver).await;
            created.context("cannot create the Ingress for the challenges")?;
            sleep(PROPAGATION).await;
        }
        order::finish(order).await
    }
}

/// Retries, because the CA limits how often it issues the same certificate.
async fn save(
    secrets: &Api<Secret>,
    name: &str,
    is_new: bool,
    issuer: &Issuer,
    issued: &Issued,
) -> anyhow::Result<()> {
    let mut secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "labels": {MANAGED: "true"}, "annotations": {DIRECTORY: issuer.directory}},
        "stringData": {"tls.crt": issued.chain, "tls.key": issued.key},
    });
    if is_new {
        secret["type"] = json!("kubernetes.io/tls");
    }
    let mut attempts = 1;
    loop {
        let saved = match is_new {
            // A Secret that appeared during the order is not overwritten.
            true => {
                secrets
                    .create(
                        &PostParams::default(),
                        &serde_json::from_value(secret.clone())?,
                    )
                    .await
            }
            false => {
                secrets
                    .patch(name, &PatchParams::default(), &Patch::Merge(&secret))
                    .await
            }
        };
        match saved {
            Ok(_) => return Ok(()),
            Err(error) if attempts == SAVE_ATTEMPTS => {
                return Err(error).context("cannot save the certificate");
            }
            Err(_) => sleep(Duration::from_secs(attempts.into())).await,
        }
        attempts += 1;
    }
}
