//! Evaluates a rollout from the objects in the cluster. No I/O.

use euston_api::canary;
use euston_api::release::DISCONNECTED;
use euston_release::{STATUS, Status};
use serde_json::Value;

use crate::developer::deploy::cluster::json::{condition, items, number, text};

#[derive(Debug, PartialEq)]
pub(crate) enum Progress {
    Done,
    /// All pods of a Job have started, and some still run.
    Running,
    Pending(String),
    /// Needs the user's action if it persists.
    Blocked(String),
    Failed(String),
}

fn is_owned_by(object: &Value, owner: &Value) -> bool {
    let mut owners = items(&object["metadata"]["ownerReferences"]).iter();
    owners.any(|reference| reference["uid"] == owner["metadata"]["uid"])
}

/// The condition of the rollout check, if it has this reason.
fn check<'a>(deployment: &'a Value, reason: &str) -> Option<&'a Value> {
    let mut conditions = items(&deployment["status"]["conditions"]).iter();
    conditions.find(|one| one["type"] == canary::CONDITION && one["reason"] == reason)
}

/// Why the cluster rolled the Deployment back, unless it had done so in the state `previous`.
pub(crate) fn rejection<'a>(deployment: &'a Value, previous: &Value) -> Option<&'a str> {
    let found = check(deployment, canary::ROLLED_BACK)?;
    (Some(found) != check(previous, canary::ROLLED_BACK)).then(|| text(&found["message"]))
}

/// Why rollouts are not checked although the Deployment asks for it.
pub(crate) fn why_unchecked(deployment: &Value) -> Option<String> {
    Some(text(&check(deployment, canary::UNSUPPORTED)?["message"]).to_owned())
}

/// The message of a check that waits for the release's first traffic.
pub(crate) fn awaited_check(deployment: &Value) -> Option<&str> {
    check(deployment, canary::Reason::NoTraffic.as_str())?["message"].as_str()
}

/// `None` unless the cluster derives the Deployment's Service and Ingress.
pub(crate) fn release_status(deployment: &Value) -> Option<Status> {
    serde_json::from_str(deployment["metadata"]["annotations"][STATUS].as_str()?).ok()
}

/// The ReplicaSet of the current template, once the controller has seen that.
pub(crate) fn newest_set<'a>(deployment: &Value, sets: &'a [Value]) -> Option<&'a Value> {
    let revision = |object: &Value| {
        object["metadata"]["annotations"]["deployment.kubernetes.io/revision"].clone()
    };
    sets.iter()
        .find(|set| is_owned_by(set, deployment) && revision(set) == revision(deployment))
        .filter(|_| {
            deployment["status"]["observedGeneration"] == deployment["metadata"]["generation"]
        })
}

pub(crate) fn is_active_in(pod: &Value, set: &Value) -> bool {
    is_owned_by(pod, set)
        && pod["metadata"]["deletionTimestamp"].is_null()
        && pod["status"]["phase"] != "Failed"
}

/// A Deployment is done when its new pods are ready and are the only ready endpoints. `slices` is `None` without a Service.
pub(crate) fn of_deployment(
    deployment: &Value,
    sets: &[Value],
    pods: &[Value],
    slices: Option<&[Value]>,
) -> Progress {
    if deployment["spec"]["paused"] == true {
        return Progress::Failed("the Deployment is paused; run `kubectl rollout resume`".into());
    }
    let release = release_status(deployment).unwrap_or_default();
    if let Some(problem) = release.problem {
        return Progress::Blocked(problem);
    }
    let status = &deployment["status"];
    let Some(newest) = newest_set(deployment, sets) else {
        return Progress::Pending("waiting for the Deployment controller".into());
    };
    let active = pods.iter().filter(|pod| is_active_in(pod, newest));
    let (ready, unready): (Vec<_>, Vec<_>) =
        active.partition(|pod| condition(pod, "Ready", "True").is_some());
    let problem = unready.iter().copied().find_map(pod_problem);
    let problem = problem.or(creation_problem(newest));
    let starting = unready.iter().copied().find_map(why_starting);
    if let Some(checking) = check(deployment, canary::CHECKING) {
        let state = starting.unwrap_or_else(|| text(&checking["message"]).into());
        return problem.unwrap_or(Progress::Pending(state));
    }
    let wanted = number(&deployment["spec"]["replicas"]);
    if (ready.len() as i64) < wanted {
        let count = format!("{} of {wanted} pods are ready", ready.len());
        let state = Vec::from_iter([count].into_iter().chain(starting)).join("; ");
        return problem.unwrap_or(Progress::Pending(state));
    }
    let is_switched = |slices: &[Value]| {
        let endpoints = slices.iter().flat_map(|slice| items(&slice["endpoints"]));
        // Without a ready pod, requests go to those that terminate.
        let is_old = |endpoint: &Value| {
            let mut old = pods.iter().filter(|pod| !is_owned_by(pod, newest));
            endpoint["conditions"]["serving"] == true
                && old.any(|pod| pod["metadata"]["name"] == endpoint["targetRef"]["name"])
        };
        if ready.is_empty() && endpoints.clone().any(is_old) {
            return false;
        }
        let serving: Vec<_> = endpoints
            .filter(|endpoint| endpoint["conditions"]["ready"] == true)
            .collect();
        let is_new = |endpoint: &&Value| {
            ready
                .iter()
                .any(|pod| pod["metadata"]["name"] == endpoint["targetRef"]["name"])
        };
        serving.len() >= ready.len() && serving.iter().all(is_new)
    };
    let counts = ["replicas", "updatedReplicas", "availableReplicas"];
    if counts.iter().all(|count| number(&status[count]) == wanted) && slices.is_none_or(is_switched)
    {
        if !release.is_settled() && wanted > 0 {
            return Progress::Pending(
                "the new pods serve; the cluster updates the protections once the previous pods are gone, also those of a lost node".into(),
            );
        }
        return Progress::Done;
    }
    Progress::Pending("waiting for traffic to move to the new pods".into())
}

pub(crate) fn of_job(job: &Value, pods: &[Value]) -> Progress {
    let pods = || pods.iter().filter(|pod| is_owned_by(pod, job));
    let count = |phase: &str| pods().filter(|pod| pod["status"]["phase"] == phase).count() as i64;
    let exited_cleanly =
        |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 0;
    let left = number(&job["spec"]["completions"]) - count("Succeeded");
    match pods()
        .filter(|pod| !exited_cleanly(pod))
        .find_map(pod_problem)
    {
        Some(problem) => problem,
        None if left <= 0 => Progress::Done,
        None if count("Running") >= left => Progress::Running,
        None if pods().count() == 0 => {
            Progress::Blocked("the Job has no pods; see `kubectl events`".into())
        }
        None => Progress::Pending("waiting for the pods to start".into()),
    }
}

/// For a pod that is not ready.
fn why_starting(pod: &Value) -> Option<String> {
    let name = text(&pod["metadata"]["name"]);
    (pod["status"]["phase"] == "Running")
        .then(|| format!("pod {name} runs, but does not serve yet; see `kubectl logs {name}`"))
}

fn creation_problem(set: &Value) -> Option<Progress> {
    let failure = condition(set, "ReplicaFailure", "True")?;
    Some(Progress::Blocked(text(&failure["message"]).into()))
}

/// How the container last ended by itself. One that was stopped with its node starts again, and has not failed.
pub(crate) fn own_exit(container: &Value) -> Option<&Value> {
    ["state", "lastState"]
        .into_iter()
        .filter_map(|state| container[state].get("terminated"))
        .find(|end| end["reason"] != "ContainerStatusUnknown")
}

pub(crate) fn pod_problem(pod: &Value) -> Option<Progress> {
    let describe = |state: &Value, detail: &str| {
        let parts = [
            text(&pod["metadata"]["name"]),
            text(&state["reason"]),
            detail,
            text(&state["message"]).trim_end(),
        ];
        let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        format!("pod {}", parts.join(": "))
    };
    for container in items(&pod["status"]["containerStatuses"]) {
        if let Some(end) = own_exit(container) {
            return Some(Progress::Failed(describe(
                end,
                &format!("exit code {}", end["exitCode"]),
            )));
        }
        let waiting = &container["state"]["waiting"];
        if !matches!(
            text(&waiting["reason"]),
            "" | "ContainerCreating" | "PodInitializing"
        ) {
            return Some(Progress::Blocked(describe(waiting, "")));
        }
    }
    if pod["status"]["phase"] == "Failed" {
        return Some(Progress::Failed(describe(&pod["status"], "")));
    }
    let cause = condition(pod, "PodScheduled", "False").or(condition(pod, DISCONNECTED, "True"));
    cause.map(|state| Progress::Blocked(describe(state, "")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_container_that_stopped_with_its_node_has_not_failed() {
        let ended = |reason| json!({"terminated": {"reason": reason, "exitCode": 137}});
        let (stopped, crashed) = (ended("ContainerStatusUnknown"), ended("OOMKilled"));
        let failure = Progress::Failed("pod web: OOMKilled: exit code 137".into());
        for (state, last, expect) in [
            (&stopped, &Value::Null, None),
            (&json!({"running": {}}), &stopped, None),
            (&crashed, &stopped, Some(&failure)),
            (&stopped, &crashed, Some(&failure)),
        ] {
            let status = json!({"containerStatuses": [{"state": state, "lastState": last}]});
            let pod = json!({"metadata": {"name": "web"}, "status": status});
            assert_eq!(pod_problem(&pod).as_ref(), expect, "{state} {last}");
        }
    }

    #[test]
    fn a_check_names_the_pod_that_does_not_serve() {
        let conditions = [json!({"type": canary::CONDITION, "reason": canary::CHECKING})];
        let deployment = json!({"metadata": {"uid": "web"}, "status": {"conditions": conditions}});
        let set = json!({"metadata": {"uid": "new", "ownerReferences": [{"uid": "web"}]}});
        let metadata = json!({"name": "web-1", "ownerReferences": [{"uid": "new"}]});
        let pod = json!({"metadata": metadata, "status": {"phase": "Running"}});
        let found = format!("{:?}", of_deployment(&deployment, &[set], &[pod], None));
        assert!(found.starts_with("Pending(\"pod web-1 runs"), "{found}");
    }

    #[test]
    fn a_rollout_at_zero_replicas_waits_for_old_pods_that_still_serve() {
        let owned = |name, owner| json!({"metadata": {"name": name, "uid": name, "ownerReferences": [{"uid": owner}]}});
        let (deployment, sets) = (owned("web", ""), [owned("new", "web")]);
        for (set, serving, is_done) in [
            ("old", true, false),
            ("old", false, true),
            ("new", true, true),
        ] {
            let endpoint =
                json!({"conditions": {"serving": serving}, "targetRef": {"name": "pod"}});
            let slices = [json!({"endpoints": [endpoint]})];
            let found = of_deployment(&deployment, &sets, &[owned("pod", set)], Some(&slices));
            assert_eq!(found == Progress::Done, is_done, "{set} {serving}");
        }
    }
}
