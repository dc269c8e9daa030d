//! Workload metrics, traces and pod logs.

pub(crate) mod collector;
mod export;
mod metrics;

use euston_tests::wait::until;
use http::Request;
use serde_json::{Value, json};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const SERVICES: &str = "/api/v1/namespaces/default/services";

struct Api(kube::Client);

impl Api {
    async fn get(&self, path: &str) -> String {
        let request = Request::get(path).body(Vec::new()).unwrap();
        self.0.request_text(request).await.unwrap()
    }

    async fn create(&self, path: &str, object: Value) {
        let request = Request::post(path).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes()).unwrap();
        self.0.request_text(request).await.unwrap();
    }

    async fn of_node(&self, node: u8, path: &str) -> String {
        self.get(&format!("/api/v1/nodes/node-{node}/proxy/{path}"))
            .await
    }

    /// Waits until a node's metrics have a sample that begins with `series` and has at least this value. Returns the value.
    async fn metric(&self, node: u8, series: &str, at_least: u64) -> u64 {
        until(series, || async {
            let text = self.of_node(node, "metrics").await;
            let line = text.lines().find(|line| line.starts_with(series));
            let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
            value.filter(|value| *value >= at_least).ok_or(text)
        })
        .await
    }

    /// Waits until the Deployment's only pod is gone.
    async fn scaled_to_zero(&self, name: &str) {
        let path = format!("/api/v1/namespaces/default/pods?labelSelector=app%3D{name}");
        until("it has no pod", || async {
            let list = self.get(&path).await;
            list.contains(r#""items":[]"#).then_some(()).ok_or(list)
        })
        .await;
    }

    /// A node port for the pods of `name`. With `holds`, requests wait until there is one.
    async fn service(&self, name: &str, port: u16, holds: bool) {
        let mut service = json!({"metadata": {"name": name}, "spec": {
            "type": "NodePort", "selector": {"app": name}, "ports": [{"port": 80, "nodePort": port}]}});
        if holds {
            let by = format!("horizontalpodautoscaler/{name}");
            service["metadata"]["annotations"] = json!({"euston.dev/scaled-by": by});
        }
        self.create(SERVICES, service).await;
    }
}

/// One pod on that node. It has a bucket, and calls the Service `backend`.
fn deployment(name: &str, image: &str, node: u8) -> Value {
    let labels = json!({"app": name});
    json!({"metadata": {"name": name}, "spec": {"selector": {"matchLabels": labels}, "template": {
        "metadata": {"labels": labels, "annotations": {"euston.dev/keyvalue": "default"}},
        "spec": {"nodeSelector": {"kubernetes.io/hostname": format!("node-{node}")}, "containers": [{
            "name": "main", "image": format!("{image}:v1"),
            "env": [{"name": "BACKEND_URL", "value": "http://backend/?secret"}],
            "ports": [{"containerPort": 80}],
        }]},
    }}})
}
