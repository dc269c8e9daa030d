//! Maintains the status of PodDisruptionBudgets, which tells the eviction subresource how many pods
//! it may evict.

mod plan;
mod scale;
mod stale;

use std::sync::Arc;
use std::time::Duration;

use euston_api::selector::{LabelSelector, format_label_selector};
use euston_client::{EventRecorder, EventType, Next, ObjectKey, WorkQueue, reference};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::Shared;
use crate::error::Error;
use crate::run::{Reconcile, run_controller};
use crate::statuses::write_status;
use scale::{Scale, Scales, Unknown};

/// Budgets reconciled at once.
const WORKERS: usize = 4;

/// How long pod changes are batched. Each reconcile scans all pods of the budget.
const SETTLE: Duration = Duration::from_millis(20);

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    scales: Scales,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.disruption_budgets.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(budget) = delta.new {
                queue.add(ObjectKey::of(&budget.metadata));
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let budgets = shared.informers.disruption_budgets.clone();
        move |delta| {
            let Some(pod) = delta.latest() else { return };
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            for budget in budgets.list_namespace(namespace) {
                let mut states = delta.old.into_iter().chain(delta.new);
                if states.any(|pod| covers(&budget, &pod.metadata)) {
                    queue.add_after(ObjectKey::of(&budget.metadata), SETTLE);
                }
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "controllermanager", None),
        scales: Scales::default(),
        shared: shared.clone(),
    };
    tokio::join!(
        run_controller("disruption", queue, WORKERS, &shared, controller),
        stale::run(shared.clone()),
    );
}

/// An empty selector matches all pods in the namespace. An absent one matches none.
fn covers(budget: &PodDisruptionBudget, pod: &ObjectMeta) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some()
        && LabelSelector::from_api(selector)
            .is_ok_and(|selector| selector.matches_optional(pod.labels.as_ref()))
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(budget) = informers.disruption_budgets.get_key(key) else {
            return Ok(Next::Done);
        };
        if budget.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let pods = self.pods(&budget)?;
        let about = reference(&*budget);
        if pods.is_empty() {
            self.recorder.event(
                &about,
                EventType::Normal,
                "NoPods",
                "No matching pods found",
            );
        }
        let now = self.shared.clock.now();
        let spec = budget.spec.clone().unwrap_or_default();
        let scale = if plan::asks_owners(&spec) {
            match self.scales.of(&self.shared, &key.namespace, &pods).await {
                Ok(scale) => scale,
                Err(Unknown::NotNow(error)) => return Err(error),
                Err(Unknown::Never(why)) => {
                    let message = format!("Failed to calculate the number of expected pods: {why}");
                    self.recorder.event(
                        &about,
                        EventType::Warning,
                        "CalculateExpectedPodCountFailed",
                        message,
                    );
                    let status = plan::failed(&budget, &why, now);
                    self.write_status(&budget, status).await?;
                    return Ok(Next::Done);
                }
            }
        } else {
            Scale::default()
        };
        if !scale.unmanaged.is_empty() {
            let selector = spec.selector.as_ref().map(format_label_selector);
            let message = format!(
                "Pods selected by this PodDisruptionBudget (selector: {}) were found to be unmanaged. \
                 As a result, the status of the PDB cannot be calculated correctly, which may result \
                 in undefined behavior. To account for these pods please set \".spec.minAvailable\" \
                 field of the PDB to an integer value.",
                selector.unwrap_or_default()
            );
            self.recorder
                .event(&about, EventType::Warning, "UnmanagedPods", message);
        }
        let selected = i32::try_from(pods.len()).unwrap_or(i32::MAX);
        let demand = plan::demand(&spec, selected, scale.replicas);
        let (status, next) = plan::status(&budget, &pods, demand, now);
        self.write_status(&budget, status).await?;
        Ok(next.map_or(Next::Done, Next::After))
    }
}

impl Controller {
    fn pods(&self, budget: &PodDisruptionBudget) -> Result<Vec<Arc<Pod>>, Error> {
        let Some(selector) = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()) else {
            return Ok(Vec::new());
        };
        let selector =
            LabelSelector::from_api(Some(selector)).map_err(|source| Error::Selector {
                object: format!("PodDisruptionBudget {}", ObjectKey::of(&budget.metadata)),
                source,
            })?;
        let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
        let pods = &self.shared.informers.pods;
        Ok(pods.select(namespace, selector.pairs(), |labels| {
            selector.matches(labels)
        }))
    }

    /// Writes the status with a resourceVersion precondition, because an eviction may have changed
    /// it.
    async fn write_status(
        &self,
        budget: &PodDisruptionBudget,
        status: PodDisruptionBudgetStatus,
    ) -> Result<(), Error> {
        if budget
            .status
            .as_ref()
            .is_some_and(|old| plan::same_status(old, &status))
        {
            return Ok(());
        }
        let wanted = PodDisruptionBudget {
            status: Some(status),
            ..budget.clone()
        };
        write_status(&self.shared.client, &wanted).await?;
        Ok(())
    }
}
