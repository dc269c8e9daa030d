//! `metrics.euston.dev` and the HorizontalPodAutoscaler that reads it.

use serde_json::{Value, json};

use super::site::{Site, load};

const PER_POD: &str = "get podtraffic -l app=idle --no-headers";

fn autoscaler(name: &str, metric: &Value) -> String {
    let target = json!({ "type": "AverageValue", "averageValue": "100m" });
    let object = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": { "name": name },
        "spec": {
            "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": name },
            "minReplicas": 1, "maxReplicas": 4,
            "behavior": { "scaleDown": { "stabilizationWindowSeconds": 0 } },
            "metrics": [{ "type": "Pods", "pods": { "metric": metric, "target": target } }],
        },
    });
    object.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_is_summed_over_nodes_and_scales_deployments() {
    let Some(site) = Site::start(2, "").await else {
        return;
    };
    site.deploy(&["web", "idle", "other"]).await;
    let _load = load(&site, &["/"]);
    let kubectl = |line: &str, input: &str| site.kubectl(1, line, input);

    // Both lists come from the same cached reports, unless the cache expires between them.
    let both = "get workloadmetrics,podtraffic -o json";
    site.shows(1, both, |text| {
        let list: Value = serde_json::from_str(text).unwrap();
        let items = list["items"].as_array().unwrap().iter();
        let rates = items.filter_map(|item| item["requestsPerSecond"].as_f64());
        let rates: Vec<f64> = rates.filter(|rate| *rate > 0.5).collect();
        matches!(rates[..], [web, a, b] if (web - a - b).abs() < 1e-6)
    })
    .await;
    let web = kubectl("get workloadmetrics deployment.web -o json", "").unwrap();
    let web: Value = serde_json::from_str(&web).unwrap();
    assert_eq!(
        web["workload"],
        json!({ "kind": "Deployment", "name": "web" })
    );
    assert_eq!(web["inbound"][0]["name"], "ingress", "{web}");
    assert!(web["latencySeconds"]["p50"].as_f64() > Some(0.0), "{web}");
    let idle = kubectl("get workloadmetrics deployment.idle", "");
    assert!(idle.unwrap_err().contains("NotFound"));
    let zeros = kubectl(PER_POD, "").unwrap();
    assert_eq!(zeros.matches(" 0.0\n").count(), 2, "{zeros}");

    kubectl(
        "create rolebinding reader --clusterrole=view --user=reader",
        "",
    )
    .unwrap();
    site.shows(1, "get workloadmetrics --as=reader", |table| {
        table.contains("REQUESTS/S")
            && table.contains("deployment.web")
            && table.lines().count() == 2
    })
    .await;
    let everywhere = kubectl("get workloadmetrics -A --as=reader", "");
    assert!(everywhere.unwrap_err().contains("Forbidden"));

    let rate = json!({ "name": "requests_per_second" });
    let selected =
        json!({ "name": "requests_per_second", "selector": { "matchLabels": { "a": "b" } } });
    for (name, metric) in [("web", &rate), ("idle", &rate), ("other", &selected)] {
        kubectl("create -f -", &autoscaler(name, metric)).unwrap();
    }
    let replicas = "get deployments idle other web -o jsonpath={.items[*].spec.replicas}";
    site.shows(1, replicas, |text| text == "1 2 4").await;
    let refusal = "a metric selector needs a custom metrics adapter";
    site.shows(1, "get hpa other -o json", |text| text.contains(refusal))
        .await;

    // A pod on a node that does not respond must not appear idle, and the other nodes still count.
    let gone = json!({ "apiVersion": "v1", "kind": "List", "items": [
        { "apiVersion": "v1", "kind": "Node", "metadata": { "name": "gone" }, "status": {
            "addresses": [{ "type": "InternalIP", "address": site.address(9) }],
        } },
        { "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "lost" }, "spec": {
            "nodeName": "gone", "containers": [{ "name": "hello", "image": "hello:v1" }],
        } },
    ] });
    kubectl("create -f -", &gone.to_string()).unwrap();
    assert!(
        kubectl("get podtraffic lost", "")
            .unwrap_err()
            .contains("NotFound")
    );
    kubectl("get workloadmetrics deployment.web", "").unwrap();
}
