//! Derives an application's state from its objects and its recent requests. No I/O.

use serde_json::Value;

use super::model::{App, SPIN_APP, is_controlled_by};
use crate::developer::deploy::cluster::json::{condition, items, number, text};
use crate::developer::deploy::wait::progress::{self, Progress};

/// An application whose pods are ready is failing if at least this share of its requests gets a 5xx response.
const FAILING_SHARE: f64 = 0.5;

/// The ReplicaSets and pods of one or more applications.
#[derive(Default)]
pub(super) struct Children {
    pub(super) sets: Vec<Value>,
    pub(super) pods: Vec<Value>,
}

/// `slices` are the EndpointSlices of its Service, if traffic must have moved to the new pods.
pub(super) fn progress(app: &App, children: &Children, slices: Option<&[Value]>) -> Progress {
    let workload = &app.workload;
    let message = |condition: &Value| text(&condition["message"]).to_owned();
    if !app.object["metadata"]["deletionTimestamp"].is_null() {
        return Progress::Pending("it is being deleted".to_owned());
    }
    match app.kind {
        SPIN_APP | "Deployment" => match condition(&app.object, "Progressing", "False") {
            Some(problem) if app.kind == SPIN_APP => Progress::Blocked(message(problem)),
            _ if workload.is_null() => Progress::Pending("it has no Deployment yet".to_owned()),
            _ if workload["spec"]["paused"] == true => by_counts(app, children),
            _ => progress::of_deployment(workload, &children.sets, &children.pods, slices),
        },
        "Job" if condition(workload, "Complete", "True").is_some() => Progress::Done,
        "Job" => match (
            progress::of_job(workload, &children.pods),
            condition(workload, "Failed", "True"),
        ) {
            (failed @ Progress::Failed(_), _) | (failed, None) => failed,
            (_, Some(failure)) => Progress::Failed(message(failure)),
        },
        _ => by_counts(app, children),
    }
}

/// For a workload whose rollout is not followed.
fn by_counts(app: &App, children: &Children) -> Progress {
    let (workload, status) = (&app.workload, &app.workload["status"]);
    let (ready, desired) = app.replicas();
    let is_observed = status["observedGeneration"] == workload["metadata"]["generation"];
    if is_observed && ready == desired && number(&status["replicas"]) <= desired {
        return Progress::Done;
    }
    let mut unready = children
        .pods
        .iter()
        .filter(|pod| is_controlled_by(pod, workload) && condition(pod, "Ready", "True").is_none());
    let pending = format!("{ready} of {desired} pods are ready");
    (unready.find_map(progress::pod_problem)).unwrap_or(Progress::Pending(pending))
}

/// The state in one word, and its reason if there is one. `traffic` is its WorkloadMetrics, or null.
pub(super) fn health(app: &App, progress: Progress, traffic: &Value) -> (&'static str, String) {
    let rate = |field: &str| traffic[field].as_f64().unwrap_or_default();
    let share = rate("errorsPerSecond") / rate("requestsPerSecond");
    let state = match progress {
        Progress::Failed(why) | Progress::Blocked(why) => return ("Failing", why),
        _ if share >= FAILING_SHARE => {
            let why = format!("{:.0} % of the recent requests failed", share * 100.0);
            return ("Failing", why);
        }
        Progress::Pending(why) => return ("Progressing", why),
        Progress::Running => "Running",
        Progress::Done if app.kind == "Job" => "Complete",
        Progress::Done if app.replicas().1 > 0 => "Ready",
        Progress::Done if app.scales_to_zero() => "Idle",
        Progress::Done => "Stopped",
    };
    (state, String::new())
}

/// The message of a rollout check that is running or has failed.
pub(super) fn rollout_check(app: &App) -> Option<&str> {
    let mut conditions = items(&app.workload["status"]["conditions"]).iter();
    let check = conditions.find(|one| one["type"] == euston_api::canary::CONDITION)?;
    (check["status"] != "True").then(|| text(&check["message"]))
}

#[cfg(test)]
mod tests {
    use euston_api::scaling::SCALE_TO_ZERO;
    use serde_json::json;

    use super::super::model::tests::app;
    use super::*;

    #[test]
    fn the_state_follows_from_the_workload_and_its_errors() {
        let set = |desired: i32, ready: i32| json!({"spec": {"replicas": desired}, "status": {"replicas": ready, "readyReplicas": ready}});
        let with = |kind: &str, status: &str| json!({"status": {"conditions": [{"type": kind, "status": status}]}});
        let traffic = |errors: f64| json!({"requestsPerSecond": 10.0, "errorsPerSecond": errors});
        let mut idle = set(0, 0);
        idle["metadata"]["annotations"][SCALE_TO_ZERO] = json!("60s");
        for (kind, object, traffic, expect) in [
            ("StatefulSet", set(2, 2), Value::Null, "Ready"),
            ("StatefulSet", set(2, 2), traffic(1.0), "Ready"),
            ("StatefulSet", set(2, 2), traffic(9.0), "Failing"),
            ("StatefulSet", set(2, 1), Value::Null, "Progressing"),
            ("StatefulSet", set(0, 0), Value::Null, "Stopped"),
            ("StatefulSet", idle, Value::Null, "Idle"),
            ("Job", with("Complete", "True"), Value::Null, "Complete"),
            ("Job", with("Failed", "True"), Value::Null, "Failing"),
            (SPIN_APP, json!({}), Value::Null, "Progressing"),
            (
                SPIN_APP,
                with("Progressing", "False"),
                Value::Null,
                "Failing",
            ),
        ] {
            let app = app(kind, object);
            let progress = progress(&app, &Children::default(), None);
            assert_eq!(health(&app, progress, &traffic).0, expect, "{app:?}");
        }
    }
}
