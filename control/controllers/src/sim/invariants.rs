//! The invariants and the expected final state of each workload kind.

use std::collections::BTreeSet;

use serde_json::Value;

use super::api::{Change, State, at, is_held, number, owner, text};

/// A workload's pod counts and their bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Promise {
    of: String,
    /// The number of active pods, and its maximum.
    active: (i64, i64),
    /// The number of ready pods, and its minimum during an update.
    ready: (i64, i64),
}

/// The checks for one kind.
struct KindChecks {
    resource: &'static str,
    /// `None` if the kind has no invariant.
    promise: Option<fn(&State, &Value) -> Promise>,
    /// Checks the final state.
    settled: fn(&State, &Value) -> Result<(), String>,
}

const JUDGES: [KindChecks; 6] = [
    KindChecks {
        resource: "deployments",
        promise: Some(deployment_promise),
        settled: deployment_settled,
    },
    KindChecks {
        resource: "statefulsets",
        promise: Some(stateful_promise),
        settled: stateful_settled,
    },
    KindChecks {
        resource: "daemonsets",
        promise: Some(daemon_promise),
        settled: daemon_settled,
    },
    KindChecks {
        resource: "replicationcontrollers",
        promise: Some(replication_promise),
        settled: replication_settled,
    },
    KindChecks {
        resource: "jobs",
        promise: Some(job_promise),
        settled: job_settled,
    },
    KindChecks {
        resource: "poddisruptionbudgets",
        promise: None,
        settled: budget_settled,
    },
];

/// Checks the invariants across each controller write.
#[derive(Debug, Default)]
pub(super) struct InvariantChecker {
    /// Checks are suspended until this time, while controllers may not have seen an external
    /// change.
    pub(super) excused_until: jiff::Timestamp,
    pub(super) broken: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Look(Vec<Promise>);

impl InvariantChecker {
    pub(super) fn look(&self, state: &State) -> Look {
        let mut promises = Vec::new();
        for judge in &JUDGES {
            if let Some(promise) = judge.promise {
                promises.extend(
                    state
                        .list(judge.resource)
                        .map(|object| promise(state, object)),
                );
            }
        }
        Look(promises)
    }

    pub(super) fn judge(&mut self, state: &State, before: &Look, what: &str) {
        if state.truth < self.excused_until {
            return;
        }
        for (old, new) in before.0.iter().zip(self.look(state).0) {
            let (active, most) = new.active;
            let (ready, least) = new.ready;
            if (active > old.active.0 && active > most) || (ready < old.ready.0 && ready < least) {
                let lately = lately(state, &new.of);
                self.broken.push(format!(
                    "{what} made {new:?} of {old:?}; lately: {lately:#?}"
                ));
            }
        }
    }
}

/// The recent history of an app's pods.
fn lately(state: &State, app: &str) -> Vec<String> {
    let pods = state.log.iter().rev().filter(|change| {
        change.resource == "pods" && text(&change.object, "/metadata/labels/app") == app
    });
    let line = |change: &Change| {
        let (pod, event) = (&change.object, change.event);
        let [name, node, phase] =
            ["/metadata/name", "/spec/nodeName", "/status/phase"].map(|path| text(pod, path));
        let ends = at(pod, "/metadata/deletionTimestamp").is_some();
        format!(
            "{} {event} {name} on {node:?}: {phase}, ends: {ends}",
            change.revision
        )
    };
    pods.take(40).map(line).collect()
}

/// Checks the final state of all workloads and returns the first error.
pub(super) fn settled(state: &State) -> Result<(), String> {
    for judge in &JUDGES {
        for object in state.list(judge.resource) {
            let name = text(object, "/metadata/name");
            (judge.settled)(state, object)
                .map_err(|why| format!("{} {name}: {why}\n{object:#}", judge.resource))?;
        }
    }
    Ok(())
}

fn is_active(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_string()
        && !matches!(text(pod, "/status/phase"), "Failed" | "Succeeded")
}

fn is_ready(pod: &Value) -> bool {
    is_active(pod) && text(pod, "/status/conditions/0/status") == "True"
}

fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

fn pods_of<'a>(state: &'a State, owner_uid: &'a str) -> Vec<&'a Value> {
    state
        .list("pods")
        .filter(|pod| owner(pod) == owner_uid)
        .map(|pod| &**pod)
        .collect()
}

fn pods_of_deployment<'a>(state: &'a State, deployment: &Value) -> Vec<&'a Value> {
    let sets = state
        .list("replicasets")
        .filter(|rs| owner(rs) == uid(deployment));
    sets.flat_map(|rs| pods_of(state, uid(rs))).collect()
}

fn promise(object: &Value, pods: &[&Value], most: i64, least: i64) -> Promise {
    let count = |test: fn(&Value) -> bool| pods.iter().filter(|pod| test(pod)).count() as i64;
    Promise {
        of: text(object, "/metadata/name").to_owned(),
        active: (count(is_active), most),
        ready: (count(is_ready), least),
    }
}

/// Checks that all pods are ready, have the current template and are not terminating, and that the
/// status agrees.
fn all_well(object: &Value, pods: &[&Value], wanted: i64, counts: &[&str]) -> Result<(), String> {
    let image = text(object, "/spec/template/spec/containers/0/image");
    let marks = at(object, "/spec/template/metadata/annotations");
    if pods.len() as i64 != wanted {
        return Err(format!("{} pods, {wanted} wanted", pods.len()));
    }
    for pod in pods {
        let current = text(pod, "/spec/containers/0/image") == image
            && marks.is_none_or(|marks| at(pod, "/metadata/annotations") == Some(marks));
        if !is_ready(pod) || !current {
            return Err(format!("a pod is not ready, or old: {pod:#}"));
        }
    }
    let seen = number(object, "/status/observedGeneration");
    if seen != number(object, "/metadata/generation") {
        return Err(format!("observed generation {seen}"));
    }
    match counts
        .iter()
        .find(|field| number(object, &format!("/status/{field}")) != wanted)
    {
        Some(field) => Err(format!("{field} is not {wanted}")),
        None => Ok(()),
    }
}

fn replicas(object: &Value) -> i64 {
    number(object, "/spec/replicas")
}

fn deployment_promise(state: &State, object: &Value) -> Promise {
    let rolling = |field: &str| number(object, &format!("/spec/strategy/rollingUpdate/{field}"));
    let most = replicas(object) + rolling("maxSurge");
    let least = replicas(object) - rolling("maxUnavailable");
    promise(object, &pods_of_deployment(state, object), most, least)
}

fn deployment_settled(state: &State, object: &Value) -> Result<(), String> {
    let counts = [
        "replicas",
        "updatedReplicas",
        "readyReplicas",
        "availableReplicas",
    ];
    let pods = pods_of_deployment(state, object);
    all_well(object, &pods, replicas(object), &counts)?;
    let limit = number(object, "/spec/revisionHistoryLimit");
    let sets = state
        .list("replicasets")
        .filter(|rs| owner(rs) == uid(object))
        .count() as i64;
    if sets > limit + 1 {
        return Err(format!("{sets} ReplicaSets, {limit} old ones wanted"));
    }
    Ok(())
}

fn stateful_promise(state: &State, object: &Value) -> Promise {
    let most = replicas(object);
    let unavailable = number(object, "/spec/updateStrategy/rollingUpdate/maxUnavailable");
    promise(
        object,
        &pods_of(state, uid(object)),
        most,
        most - unavailable,
    )
}

fn stateful_settled(state: &State, object: &Value) -> Result<(), String> {
    let pods = pods_of(state, uid(object));
    let counts = [
        "replicas",
        "currentReplicas",
        "updatedReplicas",
        "readyReplicas",
        "availableReplicas",
    ];
    all_well(object, &pods, replicas(object), &counts)?;
    let revision = text(object, "/status/updateRevision");
    if text(object, "/status/currentRevision") != revision {
        return Err("the update is not complete".into());
    }
    for ordinal in 0..replicas(object) {
        let name = format!("{}-{ordinal}", text(object, "/metadata/name"));
        let pod = pods.iter().find(|pod| text(pod, "/metadata/name") == name);
        let pod = pod.ok_or_else(|| format!("{name} is missing"))?;
        if text(pod, "/metadata/labels/controller-revision-hash") != revision {
            return Err(format!("{name} has another revision"));
        }
        let claim = state.get("persistentvolumeclaims", "default", &format!("data-{name}"));
        if claim.is_none_or(|claim| owner(claim) == uid(pod)) {
            return Err(format!(
                "{name} has no claim, or one that it takes along: {claim:?}"
            ));
        }
    }
    // As in Kubernetes, a claim stays if its replica was absent during the scale-down. A leftover
    // claim is better than lost data.
    revisions_kept(state, object)
}

fn revisions_kept(state: &State, object: &Value) -> Result<(), String> {
    let revisions = state
        .list("controllerrevisions")
        .filter(|r| owner(r) == uid(object));
    let limit = number(object, "/spec/revisionHistoryLimit");
    match revisions.count() as i64 {
        kept if (1..=limit + 1).contains(&kept) => Ok(()),
        kept => Err(format!("{kept} revisions, {limit} old ones wanted")),
    }
}

fn daemon_promise(state: &State, object: &Value) -> Promise {
    let nodes = state.list("nodes").count() as i64;
    let rolling = |field: &str| {
        number(
            object,
            &format!("/spec/updateStrategy/rollingUpdate/{field}"),
        )
    };
    let pods = pods_of(state, uid(object));
    promise(
        object,
        &pods,
        nodes + rolling("maxSurge"),
        nodes - rolling("maxUnavailable"),
    )
}

fn daemon_settled(state: &State, object: &Value) -> Result<(), String> {
    let pods = pods_of(state, uid(object));
    let counts = [
        "desiredNumberScheduled",
        "currentNumberScheduled",
        "updatedNumberScheduled",
        "numberReady",
        "numberAvailable",
    ];
    all_well(object, &pods, state.list("nodes").count() as i64, &counts)?;
    for node in state.list("nodes") {
        let name = text(node, "/metadata/name");
        if !pods.iter().any(|pod| text(pod, "/spec/nodeName") == name) {
            return Err(format!("{name} has no pod"));
        }
    }
    revisions_kept(state, object)
}

fn replication_promise(state: &State, object: &Value) -> Promise {
    promise(object, &pods_of(state, uid(object)), replicas(object), 0)
}

fn replication_settled(state: &State, object: &Value) -> Result<(), String> {
    let pods = pods_of(state, uid(object));
    let counts = [
        "replicas",
        "readyReplicas",
        "availableReplicas",
        "fullyLabeledReplicas",
    ];
    // Its pods keep the template that they were made from.
    let image = text(object, "/spec/template/spec/containers/0/image");
    if pods
        .iter()
        .any(|pod| text(pod, "/spec/containers/0/image") != image)
    {
        return Err("its template changed in the story".into());
    }
    all_well(object, &pods, replicas(object), &counts)
}

fn job_promise(state: &State, object: &Value) -> Promise {
    let most = number(object, "/spec/parallelism");
    promise(object, &pods_of(state, uid(object)), most, 0)
}

/// It is complete, and each pod that ever succeeded was counted once.
fn job_settled(state: &State, object: &Value) -> Result<(), String> {
    let conditions = at(object, "/status/conditions").and_then(Value::as_array);
    let mut conditions = conditions.into_iter().flatten();
    if !conditions.any(|condition| condition["type"] == "Complete") {
        return Err("it is not complete".into());
    }
    let pods = state.log.iter().filter(|change| change.resource == "pods");
    let mine = pods.filter(|change| owner(&change.object) == uid(object));
    let succeeded: BTreeSet<&str> = mine
        .filter(|change| text(&change.object, "/status/phase") == "Succeeded")
        .map(|change| uid(&change.object))
        .collect();
    let (real, wanted) = (succeeded.len() as i64, number(object, "/spec/completions"));
    let told = number(object, "/status/succeeded");
    if (told, wanted) != (real, real) {
        return Err(format!(
            "{real} succeeded, {told} are counted, {wanted} wanted"
        ));
    }
    match pods_of(state, uid(object)).iter().find(|pod| is_held(pod)) {
        Some(pod) => Err(format!("a pod is held for ever: {pod:#}")),
        None => Ok(()),
    }
}

fn budget_settled(state: &State, object: &Value) -> Result<(), String> {
    let deployment = state.list("deployments").next().ok_or("no deployment")?;
    let (wanted, most) = (replicas(deployment), number(object, "/spec/maxUnavailable"));
    for (field, expect) in [
        ("expectedPods", wanted),
        ("currentHealthy", wanted),
        ("desiredHealthy", (wanted - most).max(0)),
        ("disruptionsAllowed", wanted.min(most)),
    ] {
        let got = number(object, &format!("/status/{field}"));
        if got != expect {
            return Err(format!("{field} is {got}, not {expect}"));
        }
    }
    Ok(())
}
