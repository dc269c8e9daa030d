//! One attempt to obtain the certificate of a Secret. It continues from the stored record, and stores each result.

use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use euston_client::errors::is_already_exists;
use euston_client::{Api, ObjectKey};
use euston_retry::Policy;
use euston_tls::Certificate;
use instant_acme::{CertificateIdentifier, Order, OrderStatus};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Client;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::plan::{self, DIRECTORY, MANAGED, RENEWED};
use crate::record::{Effect, Placed, Record};
use crate::session::Session;
use crate::store::{Store, Stored, message};
use crate::{account, order, solver};

/// The time that nodes get to see a solver. A failed validation counts against the CA's rate limits.
const PROPAGATION: Duration = Duration::from_secs(2);
/// Leaves time to store the result within the work queue's limit on one reconciliation.
const TIMEOUT: Duration = Duration::from_secs(90);
/// An attempt waits this long for an order, and then leaves the worker to other Secrets.
const POLLING: Duration = Duration::from_secs(15);
const POLL_FIRST: Duration = Duration::from_millis(250);
/// An unfinished order of this age is reported as a failure, and is still continued.
const SLOW: Duration = Duration::from_secs(600);
/// Longer waits are left to the record's schedule.
const RETRIES: Policy = Policy {
    max_retry_after: Duration::from_secs(5),
    ..Policy::DEFAULT
};

pub(crate) enum Progress {
    /// The Secret has the new certificate.
    Done,
    /// The CA is working on the order, which is to be continued after this long.
    Waiting(Duration),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Invalid(String),
    #[error(
        "the new certificate lacks a host or is already due for renewal; check the server's clock"
    )]
    Unusable,
    #[error(transparent)]
    Ca(#[from] instant_acme::Error),
    #[error("{0:#}")]
    Other(#[from] anyhow::Error),
}

pub(crate) struct Attempt<'a> {
    pub(crate) client: &'a Client,
    pub(crate) store: &'a Store,
    /// Held while the account is opened, so that only one is registered.
    pub(crate) account: &'a tokio::sync::Mutex<()>,
    pub(crate) session: Session,
    pub(crate) key: &'a ObjectKey,
    /// The Secret as it was before the attempt.
    pub(crate) secret: Option<&'a Secret>,
    /// Owns the solver.
    pub(crate) owner: &'a ObjectReference,
    pub(crate) replaces: Option<CertificateIdentifier<'static>>,
}

impl Attempt<'_> {
    pub(crate) async fn run(&self, stored: &mut Stored) -> Result<Progress, Failure> {
        let work = async {
            let mut attempts = RETRIES.start();
            loop {
                let result = Box::pin(self.advance(stored)).await;
                let last = self.session.last();
                match attempts.next_delay(last.retry_after) {
                    Some(delay) if result.is_err() && last.is_transient => sleep(delay).await,
                    _ => return result,
                }
            }
        };
        let result = timeout(TIMEOUT, work).await;
        result.map_err(|_| anyhow!("the attempt took longer than {TIMEOUT:?}"))?
    }

    /// Enters the failure of [`Self::run`] in `record`. Returns its description and the wait before the next attempt.
    pub(crate) fn record(&self, failure: &Failure, record: &mut Record) -> (String, Duration) {
        let last = self.session.last();
        let effect = match failure {
            Failure::Invalid(_) => Effect::Invalid,
            Failure::Unusable => Effect::Unusable,
            Failure::Ca(instant_acme::Error::Api(_)) if !last.is_transient => Effect::Rejected,
            _ => Effect::Interrupted,
        };
        let why = match last.status.filter(|status| !status.is_success()) {
            // The body is not a problem document.
            Some(status) if matches!(failure, Failure::Ca(instant_acme::Error::Json(_))) => {
                format!("the CA responded with {status}")
            }
            Some(status) => format!("the CA responded with {status}: {failure}"),
            None => failure.to_string(),
        };
        (
            why,
            record.fail(
                effect,
                last.retry_after,
                SystemTime::from(euston_clock::now()),
            ),
        )
    }

    async fn advance(&self, stored: &mut Stored) -> Result<Progress, Failure> {
        if let Some(placed) = &stored.record.order
            && let Some(chain) = &placed.chain
        {
            return self.deliver(&stored.record, placed, chain).await;
        }
        let (mut order, mut placed) = self.open(stored).await?;
        if let Some(delay) = self.complete(&mut order, &stored.record, &placed).await? {
            return match placed.age(SystemTime::from(euston_clock::now())) < SLOW {
                true => Ok(Progress::Waiting(delay)),
                false => Err(anyhow!("the CA has not completed the order {}", placed.url).into()),
            };
        }
        let chain = order.certificate().await?.unwrap_or_default();
        Certificate::parse(&chain).context("the CA sent no valid certificate")?;
        if !order::is_for_key(&chain, &placed.key) {
            let why = "the order was finalized with another key, perhaps for another Secret with the same hosts";
            return Err(Failure::Invalid(why.to_owned()));
        }
        placed.chain = Some(chain.clone());
        stored.record.order = Some(placed.clone());
        self.deliver(&stored.record, &placed, &chain).await
    }

    /// Fetches the record's order, or places one. It is stored when this returns.
    async fn open(&self, stored: &mut Stored) -> Result<(Order, Placed), Failure> {
        let account = {
            let _only_one = self.account.lock().await;
            account::open(self.client, &self.session).await?
        };
        if let Some(placed) = &stored.record.order {
            return Ok((account.order(placed.url.clone()).await?, placed.clone()));
        }
        let key = rcgen::KeyPair::generate().context("cannot generate a key")?;
        let (hosts, replaces) = (&stored.record.hosts, self.replaces.as_ref());
        let order = order::place(&self.session, &account, hosts, replaces).await?;
        let placed = Placed::new(
            order.url().to_owned(),
            key.serialize_pem(),
            SystemTime::from(euston_clock::now()),
        );
        stored.record.order = Some(placed.clone());
        let saved = self.store.save(self.key, stored).await;
        saved.map_err(|error| anyhow!("cannot store the order: {}", message(&error)))?;
        Ok((order, placed))
    }

    /// Takes the order to the status `valid`. If the CA needs more time, returns how long to wait (RFC 8555, 7.4).
    async fn complete(
        &self,
        order: &mut Order,
        record: &Record,
        placed: &Placed,
    ) -> Result<Option<Duration>, Failure> {
        let (end, mut pause) = (Instant::now() + POLLING, POLL_FIRST);
        let mut handled = None;
        loop {
            let status = order.state().status;
            let is_new = handled.replace(status) != Some(status);
            match status {
                OrderStatus::Valid => return Ok(None),
                OrderStatus::Invalid => {
                    let error = order.state().error.as_ref().map(ToString::to_string);
                    let why = order::failed_validation(order).await.or(error);
                    let why = why.unwrap_or_else(|| "the order is invalid".to_owned());
                    return Err(Failure::Invalid(why));
                }
                OrderStatus::Pending if is_new => self.solve(order).await?,
                OrderStatus::Ready if is_new => {
                    let request = order::signing_request(&record.hosts, &placed.key);
                    let request = request.map_err(|error| Failure::Invalid(error.to_string()))?;
                    order.finalize_csr(&request).await?;
                }
                _ => {
                    let delay = pause.max(self.session.last().retry_after.unwrap_or_default());
                    if delay > end.saturating_duration_since(Instant::now()) {
                        return Ok(Some(delay));
                    }
                    sleep(delay).await;
                    pause = pause * 3 / 2;
                    order.refresh().await?;
                }
            }
        }
    }

    async fn solve(&self, order: &mut Order) -> Result<(), Failure> {
        let challenges = order::challenges(order).await?;
        if challenges.is_empty() {
            return Ok(());
        }
        let failed = "cannot create the Ingress for the challenges";
        let solver = solver::ingress(self.owner, &self.key.name, order.url(), &challenges);
        let solver = solver.context(failed)?;
        let api: Api<Ingress> = Api::namespaced(self.client.clone(), &self.key.namespace);
        if let Err(error) = api.create(&PostParams::default(), &solver).await
            && !is_already_exists(&error)
        {
            return Err(anyhow!("{failed}: {}", message(&error)).into());
        }
        sleep(PROPAGATION).await;
        Ok(order::validate(order).await?)
    }

    /// Writes the certificate to the Secret.
    async fn deliver(
        &self,
        record: &Record,
        placed: &Placed,
        chain: &str,
    ) -> Result<Progress, Failure> {
        let name = &*self.key.name;
        let mut secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": name, "labels": {MANAGED: "true"}, "annotations": {DIRECTORY: record.directory}},
            "stringData": {"tls.crt": chain, "tls.key": placed.key},
        });
        if record.renews.is_some() {
            let now = format!("{:.0}", jiff::Timestamp::now());
            secret["metadata"]["annotations"][RENEWED] = json!(now);
        }
        let failed = "cannot save the certificate";
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &self.key.namespace);
        // A Secret that appeared or was replaced during the attempt is not overwritten.
        let saved = if let Some(existing) = self.secret {
            secret["metadata"]["uid"] = json!(existing.metadata.uid);
            let (params, patch) = (PatchParams::default(), Patch::Merge(&secret));
            secrets.patch(name, &params, &patch).await
        } else {
            secret["type"] = json!("kubernetes.io/tls");
            let secret: Secret = serde_json::from_value(secret).context(failed)?;
            secrets.create(&PostParams::default(), &secret).await
        };
        saved.map_err(|error| anyhow!("{failed}: {}", message(&error)))?;
        // Without this, a wrong clock would cause an order after each order.
        plan::covering(chain, &record.hosts)
            .filter(|new| plan::renewal_time(new, None, None) > placed.created)
            .map(|_| Progress::Done)
            .ok_or(Failure::Unusable)
    }
}
