//! A restart is not a failure: announced stops, and crashes that are over soon.

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use rustix::process::Signal;

use super::super::failure::{elsewhere, place, signal};
use super::*;
use crate::harness::traffic::Traffic;

const PORT: u16 = 30_600;
/// Longer than it takes to find a node lost and to replace its pods.
const DOWN: Duration = Duration::from_secs(3);

/// A bare pod and two Jobs that a single failure would end. All run until they are stopped.
async fn create_fragile_pods(site: &Site, client: &kube::Client, node: &str) {
    site.ask(
        "s1",
        &["image", "push", &guest("counter.wasm"), "counter:v1"],
    );
    let spec = |policy: &str| {
        // The defaults that earlier versions stored.
        let tolerations = [("not-ready", 300), ("unreachable", 0)].map(|(key, seconds)| {
            json!({"key": format!("node.kubernetes.io/{key}"), "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds})
        });
        let main = json!({"name": "main", "image": "counter:v1", "args": ["1000000000", "1000"]});
        json!({"nodeName": node, "restartPolicy": policy, "tolerations": tolerations, "containers": [main]})
    };
    create::<Pod>(
        client,
        json!({"metadata": {"name": "bare"}, "spec": spec("Never")}),
    )
    .await;
    for policy in ["Never", "OnFailure"] {
        let job = json!({"backoffLimit": 0, "template": {"spec": spec(policy)}});
        create::<Job>(
            client,
            json!({"metadata": {"name": policy.to_lowercase()}, "spec": job}),
        )
        .await;
    }
}

async fn stop(machine: &mut Machine) {
    signal(machine, Signal::TERM);
    let status = until("the process exits", || {
        let exited = machine.child.try_wait().unwrap();
        async move { exited.ok_or("it runs".to_owned()) }
    });
    assert!(status.await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_keeps_every_pod_and_fails_no_request() {
    let site = Site::new();
    // The test is about stops: a busy machine must not make a node look lost.
    let flags = ["--node-loss-timeout", "2s"];
    let mut machines = vec![site.server(1, None, &flags)];
    machines.extend([2, 3].map(|number| site.server(number, Some(1), &flags)));
    machines.push(site.agent(1));
    site.voters("s1", 3).await;
    let client = &machines[2].client().await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    for node in ["s1", "w1"] {
        let mut replica = workload(&format!("web-{node}"), 1, hello_on(node));
        let labels = json!({"app": "web", "node": node});
        replica["spec"]["selector"]["matchLabels"] = labels.clone();
        replica["spec"]["template"]["metadata"]["labels"] = labels;
        create::<Deployment>(client, replica).await;
    }
    create::<StatefulSet>(client, workload("db", 1, hello_on("s1"))).await;
    create_fragile_pods(&site, client, "w1").await;
    node_port(client, "web", PORT).await;
    let before = ready_pods(client, 6).await;
    let urls = [1, 2, 3, 101].map(|number| format!("http://{}:{PORT}/", site.address(number)));
    for url in &urls {
        responds(url, "").await;
    }

    // The two nodes with replicas directly after each other.
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    for (index, name) in [(0, "s1"), (3, "w1"), (1, "s2"), (2, "s3")] {
        let traffic = Traffic::begin(&[urls[(index + 1) % 4].clone()]);
        // A request that is in flight on the stopping node completes.
        let slow = format!("{}slow?ms=2500", urls[(index + 2) % 4]);
        let has_replica = matches!(name, "s1" | "w1");
        let slow = (0..2).filter(|_| has_replica).map(|_| {
            let slow = slow.clone();
            tokio::spawn(async move { get_once(&slow).await })
        });
        let slow: Vec<_> = slow.collect();
        traffic.went_on("before the stop").await;
        stop(&mut machines[index]).await;
        if has_replica {
            let replica = ListParams::default().labels(&format!("node={name}"));
            let status = format!("{:?}", pods.list(&replica).await.unwrap().items[0].status);
            assert!(status.contains("NodeShuttingDown"), "{status}");
            tokio::time::sleep(DOWN).await;
        }
        machines[index] = match name {
            "w1" => site.agent(1),
            _ => site.server(index as u8 + 1, None, &flags),
        };
        traffic.end().await;
        for request in slow {
            request.await.unwrap().unwrap();
        }
    }
    let client = &machines[2].client().await;
    assert_eq!(ready_pods(client, 6).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_replaces_replicas_and_keeps_bare_pods_and_jobs() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    let mut agent = site.agent(1);
    let client = &server.client().await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    create::<Deployment>(client, json!(deployment("web", 1))).await;
    create_fragile_pods(&site, client, "w1").await;
    let before = ready_pods(client, 4).await;
    let _other = site.agent(2);

    agent.kill();
    elsewhere(client, "web", 1, "w1").await;
    let _agent = site.agent(1);
    // The replica sorts last.
    let after = ready_pods(client, 4).await;
    assert_eq!(after[..3], before[..3]);
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    assert_eq!(place(&pods.get(&after[3].0).await.unwrap()), "w2");
    let jobs: Api<Job> = Api::default_namespaced(client.clone());
    for job in jobs.list(&ListParams::default()).await.unwrap() {
        let status = job.status.unwrap();
        assert!(
            status.failed.unwrap_or(0) == 0 && status.conditions.unwrap_or_default().is_empty()
        );
    }
}
