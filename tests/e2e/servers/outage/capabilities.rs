//! The capability policy on a node that starts from its checkpoint.

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Patch, PatchParams};

use super::*;

/// The records within the length that a checkpoint's header states. A restart ignores later ones.
fn committed(checkpoint: &str) -> Option<&str> {
    let (header, records) = checkpoint.split_once('\n')?;
    records.get(..header.split(' ').nth(2)?.parse().ok()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_stay_denied_after_a_restart_without_a_server() {
    let site = Site::new();
    let mut server = site.server(1, None, &["--no-agent"]);
    let mut agent = site.agent(1);
    let client = &server.client().await;
    let policy = json!({"metadata": {"annotations": {
        "euston.dev/capabilities": "", "euston.dev/capabilities-mode": "deny-calls",
    }}});
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let (params, policy) = (PatchParams::default(), Patch::Merge(policy));
    namespaces.patch("default", &params, &policy).await.unwrap();
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    create::<Deployment>(client, workload("web", 1, hello_on("w1"))).await;
    node_port(client, "web", 30_670).await;
    let checkpoint = site.data("w1").join("nodes/w1/checkpoint");
    until("the endpoint is in the checkpoint", || async {
        let text = std::fs::read_to_string(&checkpoint).unwrap_or_default();
        let is_saved = committed(&text).is_some_and(|records| {
            records.contains(r#""serving":true"#) && records.contains(r#""targetRef""#)
        });
        is_saved.then_some(()).ok_or(text)
    })
    .await;

    server.kill();
    agent.kill();
    let _agent = start_offline(&site, "agent", "w1", 101);
    let url = format!("http://{}:30670/", site.address(101));
    responds(&url, "Hello").await;
    let read = get_once(&format!("{url}file?path=/etc/hosts")).await;
    assert!(read.unwrap_err().starts_with("404"));
}
