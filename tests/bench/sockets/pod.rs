//! A server as a Deployment, behind a port that carries bytes and one on which the node reads HTTP.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, from_value, json};

use crate::cluster::{self, Cluster, Setting, call, free_node_port};
use crate::load::get_once;
use crate::servers::until;

const PORT: u16 = 8080;

pub(super) struct Deployed {
    name: String,
    pub(super) bytes: SocketAddr,
    pub(super) http: SocketAddr,
}

impl Deployed {
    pub(super) async fn start(
        at: &Setting<'_>,
        cluster: &Cluster,
        name: &str,
        wasm: &Path,
    ) -> anyhow::Result<Self> {
        let image = format!("{name}:bench");
        cluster::push(at, cluster.kubeconfig(), wasm, &image).await?;
        let labels = json!({"app": name});
        let container = json!({"name": "web", "image": image, "ports": [{"containerPort": PORT}], "env": [{"name": "PORT", "value": PORT.to_string()}]});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let deployment: Deployment = from_value(json!({
            "metadata": {"name": name}, "spec": {"selector": {"matchLabels": labels}, "template": template},
        }))?;
        let (api, params) = (
            Api::default_namespaced(cluster.client.clone()),
            PostParams::default(),
        );
        call("creating a Deployment", api.create(&params, &deployment)).await?;
        let expose = async |suffix: &str, annotations: Value| {
            let port = free_node_port()?;
            let service: Service = from_value(json!({
                "metadata": {"name": format!("{name}-{suffix}"), "annotations": annotations},
                "spec": {"type": "NodePort", "selector": labels, "ports": [{"name": "web", "port": PORT, "nodePort": port}]},
            }))?;
            let api = Api::default_namespaced(cluster.client.clone());
            call("creating a Service", api.create(&params, &service)).await?;
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            until(name, async || Ok(get_once(address, "/").await.is_ok())).await?;
            anyhow::Ok(address)
        };
        Ok(Self {
            name: name.to_owned(),
            bytes: expose("bytes", json!({})).await?,
            http: expose("http", json!({"euston.dev/http-ports": "web"})).await?,
        })
    }
}

/// For each server, the times from connecting to its HTTP port without a pod until the whole response.
pub(super) async fn from_zero(
    cluster: &Cluster,
    servers: &[Deployed],
    starts: u32,
) -> anyhow::Result<Vec<Vec<Duration>>> {
    let deployments: Api<Deployment> = Api::default_namespaced(cluster.client.clone());
    let pods: Api<Pod> = Api::default_namespaced(cluster.client.clone());
    let patch =
        Patch::Merge(json!({"metadata": {"annotations": {"euston.dev/scale-to-zero": "2s"}}}));
    for server in servers {
        call(
            "annotating a Deployment",
            deployments.patch(&server.name, &PatchParams::default(), &patch),
        )
        .await?;
    }
    let mut times = vec![Vec::new(); servers.len()];
    for _ in 0..starts {
        until("no pods", async || {
            Ok(call("listing pods", pods.list(&ListParams::default()))
                .await?
                .items
                .is_empty())
        })
        .await?;
        for (server, times) in servers.iter().zip(&mut times) {
            // The controllers finish with the previous pod.
            tokio::time::sleep(Duration::from_millis(300)).await;
            let began = Instant::now();
            get_once(server.http, "/").await?;
            times.push(began.elapsed());
        }
    }
    Ok(times)
}
