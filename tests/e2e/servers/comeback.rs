//! A node's agent and the only server are each killed and restarted, and every pod keeps its
//! identity.

use std::collections::BTreeMap;

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::api::{Api, ListParams, LogParams, PostParams};
use serde_json::json;

use super::{Site, available, deployment};
use crate::cluster::guest;
use crate::web::{self, get, node_port};

const PORT: u16 = 31_779;

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    pod.status.as_ref()?.container_statuses.as_ref()?.first()
}

/// How often each pod was started again, by its uid; waits until all containers are ready and one more than that.
async fn started_again(pods: &Api<Pod>, times: i32) -> BTreeMap<String, i32> {
    until(&format!("each was started again {times} times"), || async {
        let list = pods.list(&ListParams::default()).await;
        let list = list.map_err(|error| error.to_string())?;
        let seen: BTreeMap<_, _> = list
            .iter()
            .filter_map(|pod| {
                let container = container(pod).filter(|container| container.ready)?;
                Some((pod.metadata.uid.clone()?, container.restart_count))
            })
            .collect();
        if seen.len() == list.items.len() && seen.values().all(|count| *count == times) {
            Ok(seen)
        } else {
            Err(format!("{seen:?} of {}", list.items.len()))
        }
    })
    .await
}

async fn log(pods: &Api<Pod>, previous: bool) -> Result<String, String> {
    let params = LogParams {
        previous,
        ..LogParams::default()
    };
    let text = pods.logs("count", &params).await;
    text.map_err(|error| error.to_string())
}

/// Waits until the pod has counted to three, from one.
async fn counted(pods: &Api<Pod>, previous: bool) {
    until("the pod's log begins at its beginning", || async {
        let text = log(pods, previous).await?;
        match text.starts_with("1\n2\n3\n") {
            true => Ok(()),
            false => Err(text),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_come_back_with_their_agent_and_go_on_without_their_server() {
    let site = Site::new();
    let mut server = site.server(1, None, &["--no-agent"]);
    let mut agent = site.agent(1);
    let client = server.client().await;
    for name in ["hello", "counter"] {
        let (file, image) = (guest(&format!("{name}.wasm")), format!("{name}:v1"));
        site.ask("s1", &["image", "push", &file, &image]);
    }
    let create = PostParams::default();
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "default");
    let web = deployment("web", 3);
    deployments.create(&create, &web).await.unwrap();
    node_port(&client, "web", PORT).await;
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let count = json!({
        "metadata": { "name": "count" },
        "spec": { "containers": [{ "name": "main", "image": "counter:v1", "args": ["1000000000", "20"] }] },
    });
    let count = serde_json::from_value(count).unwrap();
    pods.create(&create, &count).await.unwrap();
    available(&client, "web", 3).await;
    counted(&pods, false).await;
    let before = started_again(&pods, 0).await;
    assert_eq!(before.len(), 4);

    agent.kill();
    agent = site.agent(1);
    let after = started_again(&pods, 1).await;
    assert!(before.keys().eq(after.keys()), "{before:?}, {after:?}");
    // The previous container's log and termination state are available.
    counted(&pods, true).await;
    counted(&pods, false).await;
    let pod = pods.get("count").await.unwrap();
    let last = container(&pod).and_then(|c| c.last_state.as_ref()?.terminated.as_ref());
    let last = last.unwrap_or_else(|| panic!("{pod:?}"));
    assert_eq!(
        (last.exit_code, last.reason.as_deref()),
        (137, Some("ContainerStatusUnknown"))
    );
    let url = format!("http://{}:{PORT}/", site.address(101));
    let http = web::client();
    until("the Service answers", || get(&http, &url)).await;

    // The pods keep serving without a server.
    server.kill();
    for _ in 0..20 {
        get(&http, &url).await.unwrap();
    }
    server = site.server(1, None, &["--no-agent"]);
    let more = deployment("more", 1);
    until("the new server takes writes", || async {
        let created = deployments.create(&create, &more).await;
        created.map(drop).map_err(|error| error.to_string())
    })
    .await;
    available(&client, "more", 1).await;
    get(&http, &url).await.unwrap();
    let list = pods.list(&ListParams::default()).await.unwrap();
    for pod in list
        .iter()
        .filter(|pod| before.contains_key(pod.metadata.uid.as_deref().unwrap()))
    {
        assert_eq!(container(pod).map(|c| c.restart_count), Some(1), "{pod:?}");
    }
    drop((agent, server));
}
