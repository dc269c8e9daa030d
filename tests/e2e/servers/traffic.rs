//! Requests from outside go on while everything behind them changes: a new version rolls out, Ingresses come and go, the
//! leader of the servers dies, and then a node.

use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{Patch, PatchParams};

use super::*;
use crate::harness::traffic::Traffic;
use crate::web;

const NODE_PORT: u16 = 30_478;

async fn rolled_out(client: &kube::Client, version: usize) {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "default");
    let annotations = json!({"version": version.to_string()});
    let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
    let patch = Patch::Merge(patch);
    let params = PatchParams::default();
    let wanted = deployments.patch("web", &params, &patch).await.unwrap();
    until("the new version is rolled out", || async {
        let found = deployments.get("web").await.map_err(|e| e.to_string())?;
        let status = found.status.unwrap_or_default();
        let counts = [
            status.updated_replicas,
            status.available_replicas,
            status.replicas,
        ];
        if status.observed_generation >= wanted.metadata.generation && counts == [Some(4); 3] {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_go_on_whatever_changes() {
    let site = Site::new();
    let mut servers = vec![site.server(1, None, &["--no-agent"])];
    servers.push(site.server(2, Some(1), &["--no-agent"]));
    servers.push(site.server(3, Some(2), &["--no-agent"]));
    let mut agents = [site.agent(1), site.agent(2)];
    let list = site.voters("s3", 3).await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    let leader = leader(&list);
    let leads = |server: &Machine| server.said("name") == leader;
    let at = servers.iter().position(leads).unwrap();
    // A client of a server that stays up.
    let client = servers[(at + 1) % 3].client().await;
    let create = PostParams::default();
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "default");
    let web = deployment("web", 4);
    deployments.create(&create, &web).await.unwrap();
    available(&client, "web", 4).await;
    web::node_port(&client, "web", NODE_PORT).await;
    let ingresses: Api<Ingress> = Api::namespaced(client.clone(), "default");
    let ingress = |name: &str, rules: Value| -> Ingress {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let spec = json!({"defaultBackend": backend, "rules": rules});
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
    };
    let all = ingress("all", Value::Null);
    ingresses.create(&create, &all).await.unwrap();
    let gateway = crate::web::gateway(&client, "w1").await.0;
    let urls = [
        format!("http://{}:{NODE_PORT}/", site.address(101)),
        format!("http://{gateway}/"),
    ];
    for url in &urls {
        until("the way in is open", || web::get_once(url)).await;
    }

    let traffic = Traffic::begin(&urls);
    traffic.went_on("nothing changes").await;
    for version in 1..=2 {
        rolled_out(&client, version).await;
        traffic.went_on("a rollout").await;
    }
    for number in 0..10 {
        let name = format!("other-{number}");
        let rules = json!([{"host": format!("{name}.example")}]);
        ingresses
            .create(&create, &ingress(&name, rules))
            .await
            .unwrap();
        if number % 2 == 0 {
            let now = DeleteParams::default();
            ingresses.delete(&name, &now).await.unwrap();
        }
    }
    traffic.went_on("Ingresses that come and go").await;
    servers[at].kill();
    rolled_out(&client, 3).await;
    traffic.went_on("a change of leader, and a rollout").await;
    // Half of the pods are on this node. Their unanswered requests are retried elsewhere, because
    // they only read.
    agents[1].kill();
    available(&client, "web", 4).await;
    traffic.went_on("the loss of a node").await;
    traffic.end().await;
}
