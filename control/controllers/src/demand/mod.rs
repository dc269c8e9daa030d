//! Scales Deployments with their request load, down to zero.
//!
//! Nodes count requests and hold those that find no pod (`node/network/src/activator.rs`). [`feed`]
//! collects their counts, and [`decider`] computes the number of pods. The decider is independent
//! of Deployments, so other controllers can reuse it. Nodes count a Service's requests once it
//! names the workload that it scales.

pub(crate) mod annotations;
mod config;
mod decider;
mod feed;
mod late;
mod service_annotations;
mod standby;
mod wakeups;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use euston_api::canary::Reason;
use euston_api::scaling::{REPLICAS_AWAKE, SCALE_TO_ZERO, SCALED_BY};
use euston_api::standby::{GRANT, Grant};
use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, errors, reference};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::Shared;
use crate::deployment::{awaits_first_pod, by_creation, same_template};
use crate::error::{Attempt, Error};
use crate::informers::{
    BY_CONTROLLER, SCHEDULES_OF, ready_nodes, services_for, services_scaled_by,
};
use crate::run::{Reconcile, run_controller};
use config::{Measure, ScalingConfig};
use decider::{Decider, Settings};
use feed::{Feed, Total};
use late::LateRequests;
use service_annotations::Marks;
pub(crate) use wakeups::Wakeups;

/// Deployments reconciled concurrently.
const WORKERS: usize = 8;
/// The reconcile interval of a Deployment that has pods.
const EVERY: Duration = Duration::from_secs(1);
/// The shortest useful measuring interval: nodes report request durations once a second.
const MEASURED_MIN: Duration = Duration::from_millis(900);
/// A standby grant is revoked when its Deployment has had pods again for this long. Requests that the standby took have ended by then.
const GRANT_AFTER_WAKING: Duration = Duration::from_secs(60 * 60);
/// The most pods that a backlog adds. A Knative revision has no upper bound by default.
const BACKLOG_PODS_MAX: f64 = 100.0;
/// How [`SCALED_BY`] begins for Deployments.
const KIND: &str = "deployment/";

/// The state of a Deployment between reconciles. A new leader starts without it, which delays
/// scaling to zero by one idle period.
struct App {
    decider: Decider,
    before: Total,
    at: Instant,
    awake_since: Instant,
    /// Events that wait to be sent. Each counts as one request; those in flight are already measured.
    backlog: f64,
}

impl App {
    /// Starts from the current totals.
    fn new(total: &Total, now: Instant) -> Self {
        Self {
            decider: Decider::default(),
            before: total.clone(),
            at: now,
            awake_since: now,
            backlog: 0.0,
        }
    }

    /// Records a sample; `since` is the time on the decider's clock. May be called many times a
    /// second, as happens when requests start to be held.
    fn look(
        &mut self,
        total: Total,
        (now, since): (Instant, Duration),
        measure: Measure,
        settings: &Settings,
    ) {
        let passed = now - self.at;
        let is_measured = passed >= MEASURED_MIN;
        let measured = if is_measured {
            total.since(&self.before, passed, measure)
        } else if total.held > 0 {
            // Count only the held requests: the reported durations cover more time than has passed.
            total.held as f64
        } else {
            return;
        };
        let measured = measured + self.backlog.min(settings.target * BACKLOG_PODS_MAX);
        // A request in flight counts as load even before its duration is reported.
        let measured = measured.max(if total.active > 0 { 0.001 } else { 0.0 });
        self.decider.record(since, measured, settings);
        if is_measured {
            (self.before, self.at) = (total, now);
        }
    }
}

struct Controller {
    shared: Arc<Shared>,
    feed: Arc<Feed>,
    recorder: EventRecorder,
    began: Instant,
    apps: Mutex<HashMap<ObjectKey, App>>,
    late: LateRequests,
    /// The ReplicaSet of each Deployment's current template, with the generation for which it was
    /// found.
    sets: Mutex<HashMap<ObjectKey, (i64, String)>>,
}

fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    let annotations = meta.annotations.as_ref()?;
    annotations.get(name).map(String::as_str)
}

/// The Deployment that scales with a Service's requests.
pub(crate) fn scaled_by(service: &Service) -> Option<ObjectKey> {
    let name = annotation(&service.metadata, SCALED_BY)?.strip_prefix(KIND)?;
    Some(ObjectKey::new(service.metadata.namespace.as_ref()?, name))
}

/// Whether the Deployment needs scaling or cleanup.
fn concerns(deployment: &Deployment) -> bool {
    let meta = &deployment.metadata;
    [SCALE_TO_ZERO, REPLICAS_AWAKE, GRANT]
        .iter()
        .any(|name| annotation(meta, name).is_some())
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue = shared.wakeups.queue.clone();
    shared.informers.deployments.on_change({
        let queue = queue.clone();
        move |delta| {
            let mut both = delta.old.into_iter().chain(delta.new);
            if both.any(|deployment| concerns(deployment))
                && let Some(deployment) = delta.latest()
            {
                queue.add(ObjectKey::of(&deployment.metadata));
            }
        }
    });
    standby::follow_config(&shared.informers, &queue);
    let feed = Arc::new(Feed::new(shared.rollouts.clone()));
    let tell = {
        let (queue, services) = (queue.clone(), shared.informers.services.clone());
        move |key: &ObjectKey| {
            if let Some(deployment) = services.get_key(key).and_then(|one| scaled_by(&one)) {
                queue.add(deployment);
            }
        }
    };
    let controller = Controller {
        feed: feed.clone(),
        recorder: EventRecorder::new(shared.client.clone(), "scale-to-zero", None),
        began: Instant::now(),
        apps: Mutex::default(),
        late: LateRequests::default(),
        sets: Mutex::default(),
        shared: shared.clone(),
    };
    let nodes = shared.informers.nodes.clone();
    let following = feed.follow(shared.client.clone(), nodes, tell, shared.shutdown.clone());
    tokio::join!(
        following,
        run_controller("scale-to-zero", queue, WORKERS, &shared, controller)
    );
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let is_woken = self.shared.wakeups.is_pending(key);
        let Some(deployment) = self.shared.informers.deployments.get_key(key) else {
            self.apps.lock().remove(key);
            self.sets.lock().remove(key);
            self.mark(key, None, None).await?;
            return Ok(Next::Done);
        };
        let grant = standby::read(&deployment);
        if grant
            .as_ref()
            .is_some_and(|grant| !self.may_keep(key, &deployment, grant))
        {
            // Nodes first, so that no standby serves without its rights.
            self.mark(key, Some(&deployment), None).await?;
            self.patch(key, &deployment, json!({(GRANT): null}), json!({}))
                .await
                .attempting(|| format!("revoke the standby grant of Deployment {key}"))?;
            return Ok(Next::After(EVERY));
        }
        let wish = match ScalingConfig::read(&deployment) {
            Ok(Some(wish)) => wish,
            Ok(None) => return self.let_go(key, &deployment).await,
            Err(why) => {
                let about = reference(&*deployment);
                self.recorder
                    .event(&about, EventType::Warning, "InvalidScaleToZero", why);
                return Ok(Next::Done);
            }
        };
        self.feed.want();
        let services = self.mark(key, Some(&deployment), grant.as_ref()).await?;
        if services.is_empty() && !is_woken && !self.has_schedules(&deployment) {
            // Nothing could scale it up again.
            return Ok(Next::After(10 * EVERY));
        }
        let replicas = deployment.spec.replicas.unwrap_or(1);
        let replicas = u32::try_from(replicas).unwrap_or(0);
        let noted = annotation(&deployment.metadata, REPLICAS_AWAKE);
        let noted = noted.and_then(|text| text.parse().ok());
        let awake = if replicas > 0 {
            replicas
        } else {
            noted.unwrap_or(1).max(1)
        };
        let ready = deployment
            .status
            .as_ref()
            .and_then(|status| status.ready_replicas);
        let ready = u32::try_from(ready.unwrap_or(0)).unwrap_or(0);
        let nodes = ready_nodes(&self.shared.informers.nodes);
        let (mut total, heard) = self.feed.total(&services, &nodes);
        let is_watched = replicas == 0 && self.late.count(key, &mut total, Instant::now());
        let backlog = self.shared.wakeups.backlog(key);
        total.active += u64::from(is_woken || backlog > 0.0);
        // It has got a subscription while it was idle.
        let is_idle = replicas == 0 && noted.is_some();
        total.active += u64::from(is_idle && config::needs_pod(&deployment));
        let active = total.active;
        if replicas == 0 && active == 0 {
            self.apps.lock().remove(key);
            return Ok(if is_watched {
                Next::After(EVERY)
            } else {
                Next::Done
            });
        }
        if active == 0 && is_beginning(&deployment) {
            // The idle period starts with the first pod. Changes requeue the Deployment, so poll
            // slowly: reconciling a thousand new ones every second would delay annotating their
            // Services.
            self.apps.lock().remove(key);
            return Ok(Next::After(10 * EVERY));
        }
        let settings = wish.settings(awake);
        let wanted = {
            let now = Instant::now();
            let mut apps = self.apps.lock();
            let app = apps.entry(key.clone());
            let app = app.or_insert_with(|| App::new(&total, now));
            let since = self.began.elapsed();
            app.backlog = backlog;
            app.look(total.clone(), (now, since), wish.measure, &settings);
            app.decider.decide(since, ready, &settings)
        };
        // A node that is not reporting may have requests.
        let wanted =
            if wanted == 0 && (active > 0 || !heard || self.is_rolling_out(key, &deployment)) {
                replicas
            } else {
                wanted
            };
        if wanted != replicas {
            let note = (wanted == 0).then(|| awake.to_string());
            if let Some(app) = self.apps.lock().get_mut(key).filter(|_| wanted == 0) {
                app.awake_since = Instant::now();
            }
            self.scale(key, &deployment, wanted, note).await?;
            self.late.scaled(key, wanted, total, Instant::now());
        }
        Ok(Next::After(EVERY))
    }
}

impl Controller {
    /// Sets the number of replicas, and notes the one that it had.
    async fn scale(
        &self,
        key: &ObjectKey,
        deployment: &Deployment,
        replicas: u32,
        note: Option<String>,
    ) -> Result<(), Error> {
        let mut annotations = json!({(REPLICAS_AWAKE): note});
        if replicas == 0 {
            let (client, informers) = (&self.shared.client, &self.shared.informers);
            let grant = match self.replica_set(key, deployment) {
                Some(set) => standby::issue(client, informers, deployment, &set)
                    .await
                    .attempting(|| format!("read the pods of Deployment {key}"))?,
                None => None,
            };
            annotations[GRANT] = json!(grant.map(|grant| json!(grant).to_string()));
        }
        self.patch(key, deployment, annotations, json!({"replicas": replicas}))
            .await
            .attempting(|| format!("scale Deployment {key} to {replicas}"))
    }

    /// Fails if the Deployment has changed since it was read.
    async fn patch(
        &self,
        key: &ObjectKey,
        deployment: &Deployment,
        annotations: Value,
        spec: Value,
    ) -> Result<(), kube::Error> {
        let api: Api<Deployment> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let version = &deployment.metadata.resource_version;
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": annotations}, "spec": spec});
        api.patch(&key.name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .map(drop)
    }

    fn is_rolling_out(&self, key: &ObjectKey, deployment: &Deployment) -> bool {
        let uid = deployment.metadata.uid.as_deref().unwrap_or_default();
        let sets = (self.shared.informers.replica_sets).by_index(BY_CONTROLLER, uid);
        awaits_first_pod(
            deployment,
            &sets,
            self.newest_set(key, deployment).as_deref(),
        )
    }

    fn has_schedules(&self, deployment: &Deployment) -> bool {
        let uid = deployment.metadata.uid.as_deref().unwrap_or_default();
        let leases = &self.shared.informers.leases;
        !leases.by_index(SCHEDULES_OF, uid).is_empty()
    }

    fn may_keep(&self, key: &ObjectKey, deployment: &Deployment, grant: &Grant) -> bool {
        let awake = self
            .apps
            .lock()
            .get(key)
            .map(|app| app.awake_since.elapsed());
        let set = self.replica_set(key, deployment);
        matches!(ScalingConfig::read(deployment), Ok(Some(_)))
            && awake.is_none_or(|awake| awake < GRANT_AFTER_WAKING)
            && standby::is_current(&self.shared.informers, deployment, set.as_deref(), grant)
    }

    /// Restores a Deployment that no longer has the scaling annotation.
    async fn let_go(&self, key: &ObjectKey, deployment: &Deployment) -> Result<Next, Error> {
        self.apps.lock().remove(key);
        self.mark(key, None, None).await?;
        if let Some(noted) = annotation(&deployment.metadata, REPLICAS_AWAKE) {
            let now = deployment.spec.replicas.unwrap_or(1);
            let now = u32::try_from(now).unwrap_or(0);
            let replicas = if now == 0 {
                noted.parse().unwrap_or(1)
            } else {
                now
            };
            self.scale(key, deployment, replicas, None).await?;
        }
        Ok(Next::Done)
    }

    /// Whether `scaled_by` names a Deployment that no longer exists.
    fn is_gone(&self, namespace: &str, scaled_by: &str) -> bool {
        let name = scaled_by.strip_prefix(KIND);
        name.is_some_and(|name| {
            let key = ObjectKey::new(namespace, name);
            self.shared.informers.deployments.get_key(&key).is_none()
        })
    }

    /// The ReplicaSet whose warm standby may serve the Deployment. That of a failed rollout check may not.
    fn replica_set(&self, key: &ObjectKey, deployment: &Deployment) -> Option<String> {
        let name = self.newest_set(key, deployment)?;
        let set = (self.shared.informers.replica_sets).get(&key.namespace, &name);
        let check = set.and_then(|set| crate::canary::state(&set));
        let has_failed = check.is_some_and(|check| check.reason == Reason::RolledBack);
        (!has_failed).then_some(name)
    }

    /// The ReplicaSet for the template that the Deployment has now, once there is one.
    fn newest_set(&self, key: &ObjectKey, deployment: &Deployment) -> Option<String> {
        let generation = deployment.metadata.generation.unwrap_or_default();
        if let Some((known, name)) = self.sets.lock().get(key)
            && *known == generation
        {
            return Some(name.clone());
        }
        let uid = deployment.metadata.uid.as_deref().unwrap_or_default();
        let sets = self
            .shared
            .informers
            .replica_sets
            .by_index(BY_CONTROLLER, uid);
        let template = &deployment.spec.template;
        // If several match, take the oldest, as the Deployment controller does.
        let same = sets.iter().filter(|set| same_template(template, set));
        let name = same
            .min_by(|a, b| by_creation(a, b))?
            .metadata
            .name
            .clone()?;
        let mut known = self.sets.lock();
        known.insert(key.clone(), (generation, name.clone()));
        Some(name)
    }

    /// Annotates the Services that select the Deployment's pods, so that nodes count their
    /// requests, and removes its annotations from other Services. Returns the former.
    async fn mark(
        &self,
        key: &ObjectKey,
        deployment: Option<&Arc<Deployment>>,
        grant: Option<&Grant>,
    ) -> Result<Vec<ObjectKey>, Error> {
        let by = format!("{KIND}{}", key.name);
        let set = deployment.and_then(|one| self.replica_set(key, one));
        let standbys = grant.map(Grant::addresses);
        let marks = deployment.map(|one| Marks::of(&by, set.as_deref(), standbys.as_deref(), one));
        let services = &self.shared.informers.services;
        let mut candidates = services_scaled_by(services, &key.namespace, &by);
        if let Some(labels) = deployment.and_then(|one| labels(one)) {
            candidates.extend(services_for(services, &key.namespace, labels));
        }
        let mut found: Vec<ObjectKey> = Vec::new();
        for service in candidates {
            let name = ObjectKey::of(&service.metadata);
            if found.contains(&name) {
                continue;
            }
            // A Service scales one workload. A second one behind it keeps running instead of
            // competing for the annotation.
            let free = annotation(&service.metadata, SCALED_BY)
                .is_none_or(|other| other == by || self.is_gone(&key.namespace, other));
            let marks = marks.as_ref().filter(|marks| free && marks.leads(&service));
            let patch = service_annotations::change(&service, &by, marks);
            if let Some(annotations) = patch {
                let api: Api<Service> = Api::namespaced(self.shared.client.clone(), &key.namespace);
                let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
                match api.patch(&name.name, &PatchParams::default(), &patch).await {
                    Err(error) if errors::is_not_found(&error) => continue,
                    written => written
                        .map(drop)
                        .attempting(|| format!("enable request counting for Service {name}"))?,
                }
            }
            if marks.is_some() {
                found.push(name);
            }
        }
        Ok(found)
    }
}

/// Whether the first pods are still starting: none is available yet, and the progress deadline has
/// not passed.
fn is_beginning(deployment: &Deployment) -> bool {
    // On a busy cluster, a new Deployment can have an empty status for seconds.
    let seen = |status: &&DeploymentStatus| status.observed_generation.is_some();
    let Some(status) = deployment.status.as_ref().filter(seen) else {
        return true;
    };
    let mut conditions = status.conditions.iter().flatten();
    let progressing = conditions.find(|one| one.type_.as_deref() == Some("Progressing"));
    status.available_replicas.unwrap_or(0) == 0
        && progressing.is_some_and(|one| {
            one.status.as_deref() == Some("True")
                && one.reason.as_deref() != Some("NewReplicaSetAvailable")
        })
}

fn labels(deployment: &Deployment) -> Option<&BTreeMap<String, String>> {
    let template = deployment.spec.template.metadata.as_ref()?;
    template.labels.as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_burst_is_no_larger_for_being_looked_at_often() {
        // A thousand requests. Their node reports held requests immediately, and durations once a
        // second.
        let told = |seconds: u64| Total {
            active: 1000,
            held: 900,
            sums: [("n1".to_owned(), [seconds * 1_000_000, 1000])].into(),
        };
        let settings = Settings::new(Duration::from_secs(60), 10.0);
        let began = Instant::now();
        let mut app = App::new(&told(0), began);
        for step in 0..60 {
            let since = Duration::from_millis(step * 100);
            let now = (began + since, since);
            app.look(told(step / 10), now, Measure::Concurrency, &settings);
            let wanted = app.decider.decide(since, 1, &settings);
            assert!((90..=100).contains(&wanted), "{wanted} after {since:?}");
        }
    }

    #[test]
    fn a_backlog_adds_to_the_measured_requests_up_to_a_limit() {
        let settings = Settings::new(Duration::from_secs(60), 10.0);
        for (backlog, expect) in [(0.0, 2), (50.0, 7), (1e6, 102)] {
            let began = Instant::now();
            let mut app = App::new(&Total::default(), began);
            app.backlog = backlog;
            let total = Total {
                held: 20,
                ..Total::default()
            };
            app.look(
                total,
                (began + EVERY, EVERY),
                Measure::Concurrency,
                &settings,
            );
            assert_eq!(app.decider.decide(EVERY, 1, &settings), expect);
        }
    }

    #[test]
    fn a_deployment_begins_until_it_has_a_pod_or_has_failed() {
        let check = |status: Value, expect: bool| {
            let object = json!({"metadata": {}, "status": status});
            let deployment = serde_json::from_value(object).unwrap();
            assert_eq!(is_beginning(&deployment), expect, "{status}");
        };
        let status = |available: i32, status: &str, reason: &str| {
            let condition = json!({"type": "Progressing", "status": status, "reason": reason});
            json!({"observedGeneration": 1, "availableReplicas": available, "conditions": [condition]})
        };
        check(Value::Null, true);
        check(json!({}), true);
        check(status(0, "True", "ReplicaSetUpdated"), true);
        check(status(1, "True", "ReplicaSetUpdated"), false);
        check(status(0, "False", "ProgressDeadlineExceeded"), false);
        // All its pods have failed since, or it was scaled to zero.
        check(status(0, "True", "NewReplicaSetAvailable"), false);
        // Without a deadline there is no such condition.
        check(json!({"observedGeneration": 1, "replicas": 1}), false);
    }
}
