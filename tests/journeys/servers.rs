//! Servers and agents join a cluster, which survives the loss of its leader.

use std::process::Command;

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, LimitRange, Node, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::json;

use crate::harness::cluster::{binary, guest};
use crate::harness::site::{Site, available, config_map, deployment, leader};

/// Creates a CustomResourceDefinition through one server, and prints how long it takes until all
/// serve it.
async fn every_server_serves_a_new_kind(one: &kube::Client, all: &[&kube::Client]) {
    let cakes = ApiResource::from_gvk_with_plural(
        &GroupVersionKind::gvk("example.com", "v1", "Cake"),
        "cakes",
    );
    let definition = json!({
        "metadata": { "name": "cakes.example.com" },
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": { "plural": "cakes", "kind": "Cake" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": {
                "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true },
            } }],
        },
    });
    let definition: CustomResourceDefinition = serde_json::from_value(definition).unwrap();
    let definitions = Api::all(one.clone());
    let options = PostParams::default();
    definitions.create(&options, &definition).await.unwrap();

    let begun = std::time::Instant::now();
    for client in all {
        let api: Api<DynamicObject> = Api::default_namespaced_with((*client).clone(), &cakes);
        until("the new kind is served", || async {
            let list = api.list(&ListParams::default()).await;
            list.map(|_| ()).map_err(|e| e.to_string())
        })
        .await;
    }
    eprintln!("all servers serve a new kind after {:?}", begun.elapsed());
    let api: Api<DynamicObject> = Api::default_namespaced_with(one.clone(), &cakes);
    let cake = DynamicObject::new("lemon", &cakes);
    api.create(&PostParams::default(), &cake).await.unwrap();
    for client in all {
        let api: Api<DynamicObject> = Api::default_namespaced_with((*client).clone(), &cakes);
        api.get("lemon").await.unwrap();
    }
}

/// Admission on one server sees what was just written through another: a pod gets the limits that
/// apply when it is created.
async fn every_server_decides_by_what_holds(one: &kube::Client, other: &kube::Client) {
    let limit = |memory: &str| -> LimitRange {
        let item = json!({ "type": "Container", "default": { "memory": memory } });
        serde_json::from_value(
            json!({ "metadata": { "name": "limits" }, "spec": { "limits": [item] } }),
        )
        .unwrap()
    };
    let options = PostParams::default();
    for round in 0..15 {
        let (to, from) = match round % 2 {
            0 => (one, other),
            _ => (other, one),
        };
        let limits: Api<LimitRange> = Api::namespaced(to.clone(), "default");
        let pods: Api<Pod> = Api::namespaced(from.clone(), "default");
        let memory = format!("{}Mi", 10 + round);
        limits.create(&options, &limit(&memory)).await.unwrap();
        for expect in [Some(&memory), None] {
            let name = format!("bounded-{round}-{}", expect.is_some());
            let pod = json!({ "metadata": { "name": name }, "spec": {
                "schedulerName": "nobody", "containers": [{ "name": "a", "image": "hello:v1" }],
            } });
            let pod: Pod = serde_json::from_value(pod).unwrap();
            let made = pods.create(&options, &pod).await.unwrap();
            let spec = serde_json::to_value(made.spec).unwrap();
            let found = &spec["containers"][0]["resources"]["limits"]["memory"];
            assert_eq!(*found, json!(expect), "{name}");
            pods.delete(&name, &DeleteParams::default()).await.unwrap();
            if expect.is_some() {
                let now = DeleteParams::default();
                limits.delete("limits", &now).await.unwrap();
            }
        }
    }
}

/// The `kubernetes` Service has every server as an endpoint.
async fn every_server_is_behind_the_service(client: &kube::Client) {
    let api: Api<Endpoints> = Api::namespaced(client.clone(), "default");
    until("the API's endpoints are three servers", || async {
        let found = api.get("kubernetes").await.map_err(|e| e.to_string())?;
        let subsets = found.subsets.iter().flatten();
        let addresses = subsets.flat_map(|s| s.addresses.iter().flatten());
        if addresses.count() == 3 {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_and_two_agents_are_one_cluster_that_survives_its_leader() {
    let site = Site::new();
    // No agents: this test kills servers, not nodes.
    let mut servers = vec![site.server(1, None, &["--no-agent"])];
    servers.push(site.server(2, Some(1), &["--no-agent"]));
    servers.push(site.server(3, Some(2), &["--no-agent"]));
    let _agents = [site.agent(1), site.agent(2)];
    site.voters("s3", 3).await;

    // An acknowledged write is immediately visible through every server.
    let (one, three) = (servers[0].client().await, servers[2].client().await);
    let through = |client: &kube::Client| Api::<ConfigMap>::namespaced(client.clone(), "default");
    for n in 0..20 {
        let name = format!("note-{n}");
        let (to, from) = if n % 2 == 0 {
            (&one, &three)
        } else {
            (&three, &one)
        };
        through(to)
            .create(&PostParams::default(), &config_map(&name))
            .await
            .unwrap();
        through(from).get(&name).await.unwrap();
    }
    every_server_decides_by_what_holds(&one, &three).await;
    let two = servers[1].client().await;
    every_server_serves_a_new_kind(&one, &[&one, &two, &three]).await;
    let nodes: Api<Node> = Api::all(three.clone());
    let nodes = nodes.list(&ListParams::default()).await.unwrap();
    let names: Vec<_> = nodes
        .iter()
        .filter_map(|n| n.metadata.name.clone())
        .collect();
    assert_eq!(names, ["w1", "w2"]);

    every_server_is_behind_the_service(&three).await;

    // Pods run, from an image that was pushed to one server.
    site.ask("s2", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    let deployments: Api<Deployment> = Api::namespaced(one.clone(), "default");
    deployments
        .create(&PostParams::default(), &deployment("before", 6))
        .await
        .unwrap();
    available(&three, "before", 6).await;

    // The leader dies.
    let leader = leader(&site.voters("s3", 3).await);
    let at = servers
        .iter()
        .position(|server| server.said("name") == leader)
        .unwrap();
    servers[at].kill();
    let left = servers[(at + 1) % 3].client().await;
    until("writes go on", || async {
        let written = through(&left)
            .create(&PostParams::default(), &config_map("after"))
            .await;
        match written {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            Err(error) => Err(error.to_string()),
            Ok(_) => Ok(()),
        }
    })
    .await;
    let deployments: Api<Deployment> = Api::namespaced(left.clone(), "default");
    until("controllers go on", || async {
        let created = deployments
            .create(&PostParams::default(), &deployment("after", 2))
            .await;
        match created {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            Err(error) => Err(error.to_string()),
            Ok(_) => Ok(()),
        }
    })
    .await;
    available(&left, "after", 2).await;

    // It restarts as the same member.
    servers[at] = site.server(at as u8 + 1, None, &["--no-agent"]);
    let again = servers[at].client().await;
    through(&again).get("after").await.unwrap();
    site.voters(&leader, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_without_a_valid_token_cannot_join() {
    let site = Site::new();
    let _server = site.server(1, None, &["--no-agent"]);
    let other = Site::new();
    let _other = other.server(1, None, &["--no-agent"]);
    let attempt = |token: &str| {
        let out = Command::new(binary())
            .args(["agent", "--name", "w1", "--address", &site.address(101)])
            .args(["--server", &site.url(1), "--token", token, "--data-dir"])
            .arg(site.data("w1"))
            .output()
            .unwrap();
        assert!(!out.status.success());
        String::from_utf8_lossy(&out.stderr).into_owned()
    };
    let good = std::fs::read_to_string(site.token("agent")).unwrap();
    let good = good.trim();
    let (head, _) = good.split_at(good.len() / 2);
    let error = attempt(head);
    assert!(error.contains("euston token create"), "{error}");
    // A token of another cluster is rejected before it is sent.
    let foreign = std::fs::read_to_string(other.token("agent")).unwrap();
    let error = attempt(foreign.trim());
    assert!(error.contains("CA"), "{error}");
    // One that was deleted.
    let made = site.ask("s1", &["token", "create", "--ttl", "1h"]);
    site.ask("s1", &["token", "delete", made["id"].as_str().unwrap()]);
    let error = attempt(made["token"].as_str().unwrap());
    assert!(error.contains("refuses"), "{error}");
}
