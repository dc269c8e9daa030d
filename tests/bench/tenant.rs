//! A namespace and its pods.

use anyhow::Context;
use http::Request;
use kube::Client;
use serde_json::{Value, json};

use crate::cluster::call;
use crate::servers::until;

pub(crate) struct Tenant<'a> {
    client: &'a Client,
    namespace: &'a str,
}

impl<'a> Tenant<'a> {
    pub(crate) async fn new(client: &'a Client, namespace: &'a str) -> anyhow::Result<Self> {
        let tenant = Self { client, namespace };
        tenant
            .post(
                "/api/v1/namespaces",
                json!({"metadata": {"name": namespace}}),
            )
            .await?;
        let account = format!("/api/v1/namespaces/{namespace}/serviceaccounts/default");
        until(&account, async || {
            Ok(client
                .request_text(Request::get(&account).body(Vec::new())?)
                .await
                .is_ok())
        })
        .await?;
        Ok(tenant)
    }

    pub(crate) async fn post(&self, path: &str, object: Value) -> anyhow::Result<Value> {
        let request = Request::post(path).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes())?;
        Box::pin(call(path, self.client.request(request))).await
    }

    pub(crate) async fn create(&self, resource: &str, object: Value) -> anyhow::Result<Value> {
        self.post(
            &format!("/api/v1/namespaces/{}/{resource}", self.namespace),
            object,
        )
        .await
    }

    /// Creates copies of a [`pod`] and their Service. Returns its node port.
    pub(crate) async fn serve(&self, pod: Value, copies: usize) -> anyhow::Result<u16> {
        for _ in 0..copies {
            self.create("pods", pod.clone()).await?;
        }
        let labels = &pod["metadata"]["labels"];
        let spec = json!({"type": "NodePort", "selector": labels, "ports": [{"port": 80}]});
        let service = self
            .create(
                "services",
                json!({"metadata": {"name": labels["app"]}, "spec": spec}),
            )
            .await?;
        let port = service["spec"]["ports"][0]["nodePort"].as_u64();
        Ok(u16::try_from(
            port.context("the Service has no node port")?,
        )?)
    }
}

/// A pod of the image `GUEST:bench`.
pub(crate) fn pod(app: &str, guest: &str) -> Value {
    json!({
        "metadata": {"generateName": format!("{app}-"), "labels": {"app": app}},
        "spec": {"enableServiceLinks": false, "containers": [{"name": "main", "image": format!("{guest}:bench")}]},
    })
}
