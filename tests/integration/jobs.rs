//! Jobs over the real API, which enforces Kubernetes' rules for their statuses. Pods end at random,
//! and the controllers are restarted meanwhile.

use std::collections::BTreeMap;

use euston_tests::control_plane::ControlPlane;
use euston_tests::wait::until;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

fn start_controllers(plane: &ControlPlane) -> DropGuard {
    let stop = CancellationToken::new();
    plane.spawn_controllers(stop.clone());
    stop.drop_guard()
}

async fn create(plane: &ControlPlane, name: &str, mut spec: Value) {
    spec["template"] = json!({ "spec": { "restartPolicy": "Never", "containers": [{ "name": "c", "image": "i:v1" }] } });
    let job = json!({ "metadata": { "name": name }, "spec": spec });
    let jobs: Api<Job> = Api::namespaced(plane.client.clone(), "default");
    let job = serde_json::from_value(job).unwrap();
    jobs.create(&PostParams::default(), &job).await.unwrap();
}

/// Ends every unfinished pod: with code 1 if it `fails`, otherwise successfully.
async fn end_pods(plane: &ControlPlane, fails: impl Fn(&Pod) -> bool) {
    let pods: Api<Pod> = Api::namespaced(plane.client.clone(), "default");
    for pod in pods.list(&ListParams::default()).await.unwrap() {
        let phase = pod
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        if matches!(phase, Some("Succeeded" | "Failed")) {
            continue;
        }
        let (phase, code) = if fails(&pod) {
            ("Failed", 1)
        } else {
            ("Succeeded", 0)
        };
        let status = json!({ "status": { "phase": phase, "containerStatuses": [{
            "name": "c", "image": "i:v1", "imageID": "", "ready": false, "restartCount": 0,
            "state": { "terminated": { "exitCode": code, "finishedAt": "2026-01-01T00:00:00Z" } },
        }] } });
        // It may be gone by now.
        let name = pod.metadata.name.unwrap();
        let _ = pods
            .patch_status(&name, &PatchParams::default(), &Patch::Merge(status))
            .await;
    }
}

fn index(pod: &Pod) -> i32 {
    let annotations: &BTreeMap<String, String> = pod.metadata.annotations.as_ref().unwrap();
    annotations["batch.kubernetes.io/job-completion-index"]
        .parse()
        .unwrap()
}

/// Waits for the end of a Job, while pods end, and tells how it came.
async fn ended(plane: &ControlPlane, name: &str, fails: impl Fn(&Pod) -> bool + Copy) -> String {
    let jobs: Api<Job> = Api::namespaced(plane.client.clone(), "default");
    until(&format!("Job {name} ends"), || async {
        end_pods(plane, fails).await;
        let status = jobs.get(name).await.unwrap().status.unwrap();
        let mut conditions = status.conditions.iter().flatten();
        let end = conditions.find(|c| matches!(c.type_.as_str(), "Complete" | "Failed"));
        let Some(end) = end else {
            return Err(format!("{status:?}"));
        };
        Ok(format!(
            "{} {} ok={} bad={} {}/{}",
            end.type_,
            end.reason.as_deref().unwrap_or_default(),
            status.succeeded.unwrap_or_default(),
            status.failed.unwrap_or_default(),
            status.completed_indexes.as_deref().unwrap_or_default(),
            status.failed_indexes.as_deref().unwrap_or_default(),
        ))
    })
    .await
}

#[tokio::test]
async fn jobs_end_as_their_pods_do() {
    let plane = ControlPlane::start().await;
    let _controllers = start_controllers(&plane);
    for (name, spec, expect) in [
        ("one", json!({}), "Complete CompletionsReached ok=1 bad=0 /"),
        (
            "many",
            json!({ "completions": 30, "parallelism": 7 }),
            "Complete CompletionsReached ok=30 bad=0 /",
        ),
        (
            "none",
            json!({ "completions": 0, "suspend": true }),
            "Complete CompletionsReached ok=0 bad=0 /",
        ),
        (
            "indexed",
            json!({ "completions": 5, "parallelism": 2, "completionMode": "Indexed" }),
            "Complete CompletionsReached ok=5 bad=0 0-4/",
        ),
    ] {
        create(&plane, name, spec).await;
        assert_eq!(ended(&plane, name, |_| false).await, expect, "{name}");
    }
    for (name, spec, expect) in [
        (
            "fails",
            json!({ "backoffLimit": 0 }),
            "Failed BackoffLimitExceeded ok=0 bad=1 /",
        ),
        (
            "odd",
            json!({ "completions": 5, "parallelism": 5, "completionMode": "Indexed", "backoffLimitPerIndex": 0 }),
            "Failed FailedIndexes ok=3 bad=2 0,2,4/1,3",
        ),
        (
            "enough",
            json!({ "completions": 3, "parallelism": 3, "completionMode": "Indexed",
                "successPolicy": { "rules": [{ "succeededIndexes": "0" }] } }),
            "Complete SuccessPolicy",
        ),
    ] {
        create(&plane, name, spec).await;
        let fails = |pod: &Pod| {
            let annotations = pod.metadata.annotations.iter().flatten();
            let indexed = annotations
                .into_iter()
                .any(|(name, _)| name.ends_with("completion-index"));
            !indexed || index(pod) % 2 == 1
        };
        let end = ended(&plane, name, fails).await;
        assert!(end.starts_with(expect), "{name}: {end}");
    }
}

#[tokio::test]
async fn no_pod_is_counted_twice_whoever_leads() {
    let plane = ControlPlane::start().await;
    create(
        &plane,
        "long",
        json!({ "completions": 40, "parallelism": 20 }),
    )
    .await;
    let jobs: Api<Job> = Api::namespaced(plane.client.clone(), "default");
    let leads = async {
        loop {
            let before = jobs.get("long").await.unwrap().metadata.resource_version;
            // The next leader starts before the previous one has stopped, as after an election. It
            // waits until the previous one has made progress, however long that takes.
            let _one = start_controllers(&plane);
            until("a leader works on the Job", || async {
                let now = jobs.get("long").await.unwrap().metadata.resource_version;
                match now == before {
                    true => Err(format!("still {now:?}")),
                    false => Ok(()),
                }
            })
            .await;
        }
    };
    tokio::select! {
        () = leads => {}
        end = ended(&plane, "long", |_| false) => {
            assert_eq!(end, "Complete CompletionsReached ok=40 bad=0 /");
        }
    }
}

#[tokio::test]
async fn custom_resources_are_scaled_too() {
    let plane = ControlPlane::start().await;
    let _controllers = start_controllers(&plane);
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": { "name": "ovens.example.com" },
        "spec": { "group": "example.com", "scope": "Namespaced",
            "names": { "plural": "ovens", "singular": "oven", "kind": "Oven" },
            "versions": [{ "name": "v1", "served": true, "storage": true,
                "subresources": { "scale": { "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas" } },
                "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } } }] },
    });
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let made = crate::raw::json(&plane.client, "POST", path, &definition).await;
    assert_eq!(made.status, 201, "{made:?}");
    let resource = ApiResource::from_gvk_with_plural(
        &GroupVersionKind::gvk("example.com", "v1", "Oven"),
        "ovens",
    );
    let ovens: Api<DynamicObject> =
        Api::namespaced_with(plane.client.clone(), "default", &resource);
    let mut oven = DynamicObject::new("big", &resource);
    oven.data = json!({ "spec": { "replicas": 1 } });
    until("ovens can be made", || async {
        let made = ovens.create(&PostParams::default(), &oven).await;
        made.map_err(|error| error.to_string())
    })
    .await;
    let scaler = json!({ "metadata": { "name": "big" }, "spec": { "minReplicas": 3, "maxReplicas": 5,
        "scaleTargetRef": { "apiVersion": "example.com/v1", "kind": "Oven", "name": "big" } } });
    let scalers: Api<HorizontalPodAutoscaler> = Api::namespaced(plane.client.clone(), "default");
    let scaler = serde_json::from_value(scaler).unwrap();
    scalers
        .create(&PostParams::default(), &scaler)
        .await
        .unwrap();
    until("the oven is scaled", || async {
        let oven = ovens.get("big").await.unwrap();
        let status = scalers.get("big").await.unwrap().status;
        match (oven.data["spec"]["replicas"].as_i64(), &status) {
            (Some(3), Some(status)) if status.last_scale_time.is_some() => Ok(()),
            state => Err(format!("{state:?}")),
        }
    })
    .await;
}
