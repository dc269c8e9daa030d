//! A compact notation for Jobs, pods and plans, so that a test case fits on one line.

use std::sync::Arc;

use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::plan::Plan;
use super::pod::{COMPLETION_INDEX, INDEX_FAILURES, INDEX_IGNORED, TRACKING};
use crate::pods::tests::at;

fn split(word: &str) -> (&str, &str) {
    word.split_once('=').unwrap_or((word, ""))
}

fn number(text: &str) -> Value {
    json!(text.parse::<i64>().unwrap())
}

/// `completions=3 parallelism=2` is a Job with these fields that started at second 0. Words that
/// begin with `.` set status fields.
pub(super) fn job(words: &str) -> Job {
    let mut spec = json!({ "completions": 1, "parallelism": 1, "backoffLimit": 6,
        "template": { "spec": { "containers": [], "restartPolicy": "Never" } } });
    let mut meta = json!({ "name": "j", "namespace": "ns", "uid": "j", "resourceVersion": "1" });
    let mut status = json!({ "startTime": Time(at(0)) });
    let mut conditions = Vec::new();
    for word in words.split_whitespace() {
        let (name, value) = split(word);
        match name {
            "endless" => spec["completions"] = Value::Null,
            "indexed" => spec["completionMode"] = json!("Indexed"),
            "suspend" => spec["suspend"] = json!(true),
            "onfailure" => spec["template"]["spec"]["restartPolicy"] = json!("OnFailure"),
            "replace" => spec["podReplacementPolicy"] = json!(value),
            "leaving" => meta["deletionTimestamp"] = json!(Time(at(0))),
            // ACTION:CODE, or ACTION alone for a disruption
            "policy" => {
                let rules: Vec<Value> = value
                    .split(',')
                    .map(|rule| match rule.split_once(':') {
                        Some((action, code)) => json!({ "action": action,
                            "onExitCodes": { "operator": "In", "values": [number(code)] } }),
                        None => json!({ "action": rule,
                            "onPodConditions": [{ "type": "DisruptionTarget", "status": "True" }] }),
                    })
                    .collect();
                spec["podFailurePolicy"] = json!({ "rules": rules });
            }
            "enough" => spec["successPolicy"] = json!({ "rules": [{ "succeededIndexes": value }] }),
            ".new" => status = json!({}),
            ".named" | ".failed-named" => {
                let list = if name == ".named" {
                    "succeeded"
                } else {
                    "failed"
                };
                status["uncountedTerminatedPods"][list] =
                    json!(value.split(',').collect::<Vec<_>>());
            }
            ".is" => conditions.push(
                json!({ "type": value, "status": "True", "reason": "Why", "message": "why" }),
            ),
            ".completedIndexes" | ".failedIndexes" => status[&name[1..]] = json!(value),
            _ if name.starts_with('.') => status[&name[1..]] = number(value),
            _ => spec[name] = number(value),
        }
    }
    if !conditions.is_empty() {
        status["conditions"] = json!(conditions);
    }
    serde_json::from_value(json!({ "metadata": meta, "spec": spec, "status": status })).unwrap()
}

/// `a run` is a pod name followed by its state. A finished pod finished at second 0.
pub(super) fn pod(words: &str) -> Arc<Pod> {
    let (name, words) = words.split_once(' ').unwrap_or((words, ""));
    let mut meta = json!({ "name": name, "namespace": "ns", "uid": name, "creationTimestamp": Time(at(0)),
        "finalizers": [TRACKING], "annotations": {} });
    let mut status = json!({ "phase": "Running" });
    let (mut code, mut second, mut restarts) = (0, 0, 0);
    for word in words.split_whitespace() {
        let (name, value) = split(word);
        match name {
            "run" => {}
            "ready" => status["conditions"] = json!([{ "type": "Ready", "status": "True" }]),
            "ok" => status["phase"] = json!("Succeeded"),
            "bad" => {
                status["phase"] = json!("Failed");
                code = value.parse().unwrap_or(1);
            }
            "disrupted" => {
                status["phase"] = json!("Failed");
                status["conditions"] = json!([{ "type": "DisruptionTarget", "status": "True" }]);
            }
            "dying" => meta["deletionTimestamp"] = json!(Time(at(0))),
            "free" => meta["finalizers"] = Value::Null,
            "at" => second = value.parse().unwrap(),
            "restarts" => restarts = value.parse().unwrap(),
            "i" => meta["annotations"][COMPLETION_INDEX] = json!(value),
            "before" => meta["annotations"][INDEX_FAILURES] = json!(value),
            "ignored" => meta["annotations"][INDEX_IGNORED] = json!(value),
            other => panic!("{other}"),
        }
    }
    let state = if matches!(status["phase"].as_str(), Some("Succeeded" | "Failed")) {
        json!({ "terminated": { "exitCode": code, "finishedAt": Time(at(second)) } })
    } else {
        json!({ "running": {} })
    };
    status["containerStatuses"] = json!([{ "name": "c", "image": "", "imageID": "", "ready": false,
        "restartCount": restarts, "state": state }]);
    Arc::new(serde_json::from_value(json!({ "metadata": meta, "spec": { "nodeName": "n", "containers": [] }, "status": status })).unwrap())
}

fn names(pods: &[Arc<Pod>]) -> String {
    let mut names: Vec<&str> = pods
        .iter()
        .filter_map(|pod| pod.metadata.name.as_deref())
        .collect();
    names.sort_unstable();
    names.join(",")
}

/// A summary of a plan. For example, `+2` creates two pods, and `+[0,3]` creates pods for these
/// indexes.
pub(super) fn told(plan: &Plan) -> String {
    let mut told = Vec::new();
    if !plan.create.is_empty() {
        let indexes: Vec<String> = plan
            .create
            .iter()
            .filter_map(|b| b.index)
            .map(|i| i.to_string())
            .collect();
        told.push(if indexes.is_empty() {
            format!("+{}", plan.create.len())
        } else {
            format!("+[{}]", indexes.join(","))
        });
    }
    for (what, pods) in [
        ("discard", &plan.discard),
        ("stop", &plan.stop),
        ("go", &plan.let_go),
    ] {
        if !pods.is_empty() {
            told.push(format!("{what}:{}", names(pods)));
        }
    }
    told.extend(status_told(&plan.status));
    if let Some(next) = plan.next {
        told.push(format!("next={}", next.as_secs()));
    }
    told.join(" ")
}

fn status_told(status: &JobStatus) -> Vec<String> {
    let mut told = Vec::new();
    let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
    for (what, uids) in [
        ("named", uncounted.succeeded),
        ("failed-named", uncounted.failed),
    ] {
        told.extend(uids.map(|uids| format!("{what}:{}", uids.join(","))));
    }
    for (what, count) in [("ok", status.succeeded), ("bad", status.failed)] {
        told.extend(count.map(|count| format!("{what}={count}")));
    }
    for (what, indexes) in [
        ("done", &status.completed_indexes),
        ("lost", &status.failed_indexes),
    ] {
        let indexes = indexes.as_ref().filter(|indexes| !indexes.is_empty());
        told.extend(indexes.map(|indexes| format!("{what}:{indexes}")));
    }
    for condition in status.conditions.iter().flatten() {
        let not = if condition.status == "True" { "" } else { "!" };
        told.push(format!(
            "{not}{}({})",
            condition.type_,
            condition.reason.as_deref().unwrap_or_default()
        ));
    }
    told
}
