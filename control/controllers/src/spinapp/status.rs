//! The status of a SpinApp.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::app::{App, Problem, items, text};

/// Mirrors the Deployment, which is null if there is none. A problem sets `Progressing` to false; existing pods keep
/// serving. `None` while the Deployment's status describes an earlier spec.
pub(super) fn status(
    app: &App,
    executor: &str,
    deployment: &Value,
    problem: Option<&Problem>,
    now: &Time,
) -> Option<Value> {
    let observed = &deployment["status"];
    if problem.is_none() && observed["observedGeneration"] != deployment["metadata"]["generation"] {
        return None;
    }
    let conditions = ["Available", "Progressing"].map(|kind| {
        let mirrored = condition(observed, kind);
        let (status, reason, message) = match problem {
            Some(problem) if kind == "Progressing" || mirrored.is_null() => {
                ("False", problem.reason, problem.message.as_str())
            }
            _ => (
                text(&mirrored["status"]).unwrap_or("Unknown"),
                text(&mirrored["reason"]).unwrap_or("DeploymentPending"),
                text(&mirrored["message"]).unwrap_or_default(),
            ),
        };
        let previous = condition(&app.object.data["status"], kind);
        let since = previous
            .get("lastTransitionTime")
            .filter(|_| previous["status"] == status);
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "lastTransitionTime": since.unwrap_or(&json!(now)),
            "observedGeneration": app.object.metadata.generation,
        })
    });
    let name = if deployment.is_null() { "" } else { app.name };
    Some(json!({
        "conditions": conditions,
        "activeScheduler": executor,
        "readyReplicas": observed["readyReplicas"].as_i64().unwrap_or(0),
        "deploymentName": name,
        "serviceName": name,
    }))
}

fn condition<'a>(status: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = items(&status["conditions"]).iter();
    conditions
        .find(|condition| condition["type"] == kind)
        .unwrap_or(&Value::Null)
}
