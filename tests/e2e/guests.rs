//! Guests of other languages and of WASI 0.3, and their use of `wasi:config` and `wasi:logging`.

use euston_tests::wait::until;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, LogParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::web;

async fn create(pods: &Api<Pod>, name: &str, annotations: Value, spec: Value) {
    let meta = json!({ "name": name, "labels": { "app": name }, "annotations": annotations });
    let pod = serde_json::from_value(json!({ "metadata": meta, "spec": spec })).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
}

async fn menu(client: &kube::Client) -> Api<ConfigMap> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
    let map = json!({ "metadata": { "name": "menu" }, "data": { "today": "shortbread\n" } });
    let map = serde_json::from_value(map).unwrap();
    maps.create(&PostParams::default(), &map).await.unwrap();
    maps
}

/// Waits until a URL answers with this text.
async fn answers(url: &str, wanted: &str) {
    until(&format!("{url} says {wanted:?}"), || async {
        match web::get(&web::client(), url).await {
            Ok(text) if text == wanted => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

fn server(image: &str) -> Value {
    json!({ "name": "main", "image": image, "ports": [{ "containerPort": 80 }] })
}

const TODAY: &str = "/etc/menu/today";

#[tokio::test]
async fn guests_of_other_toolchains_run() {
    check_languages(&[
        ("go", "Go.\n", &[TODAY, "/none"], 1),
        ("python", "Python.\n", &[TODAY], 0),
        (
            "assemblyscript",
            "AssemblyScript.\n",
            &["one", "two", "three"],
            3,
        ),
    ])
    .await;
}

/// Zig builds the C library from source, and `frameworks` runs another JavaScript guest.
mod nightly {
    use super::{TODAY, check_languages};

    #[tokio::test]
    async fn guests_of_zig_and_jco_run() {
        check_languages(&[
            ("c", "C.\n", &[TODAY, "/none"], 1),
            ("javascript", "JavaScript.\n", &[], 0),
        ])
        .await;
    }
}

/// Runs guests of `wasm-examples/languages`. Each case has the end of the greeting, the arguments and the exit code.
async fn check_languages(cases: &[(&str, &str, &[&str], i64)]) {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    menu(&client).await;
    for &(language, says, args, code) in cases {
        let guest = format!("greet-{language}");
        let file = format!(
            "{}/../wasm-examples/dist/{guest}.wasm",
            env!("CARGO_MANIFEST_DIR")
        );
        if !std::path::Path::new(&file).exists() {
            test_support::missing(&format!(
                "{guest}.wasm; run wasm-examples/languages/build.sh {language}"
            ));
            continue;
        }
        cluster.push_guests(&[&guest]);
        let mut main = server(&format!("{guest}:v1"));
        if language == "javascript" {
            main["resources"] = json!({ "limits": { "memory": "128Mi" } });
            create(&pods, &guest, json!({}), json!({ "containers": [main] })).await;
            web::node_port(&client, &guest, 31_121).await;
            let greeting = format!("Hello, Kate! This is {says}");
            answers("http://127.0.0.1:31121/?name=Kate", &greeting).await;
            // Fewer than half of these interpreters fit the limit together.
            let burst = (0..32).map(|_| web::get_once("http://127.0.0.1:31121/?name=Kate&ms=500"));
            assert_eq!(
                futures::future::join_all(burst).await,
                vec![Ok(greeting); 32]
            );
            continue;
        }
        main["args"] = json!(args);
        main["env"] = json!([{ "name": "NAME", "value": "Kate" }]);
        main["volumeMounts"] = json!([{ "name": "menu", "mountPath": "/etc/menu" }]);
        let volumes = json!([{ "name": "menu", "configMap": { "name": "menu" } }]);
        let spec = json!({ "restartPolicy": "Never", "containers": [main], "volumes": volumes });
        create(&pods, &guest, json!({}), spec).await;
        let exit = until(&format!("the end of {guest}"), || async {
            let pod = serde_json::to_value(pods.get(&guest).await.unwrap()).unwrap();
            let state = &pod["status"]["containerStatuses"][0]["state"];
            let code = state["terminated"]["exitCode"].as_i64();
            code.ok_or_else(|| state.to_string())
        })
        .await;
        let log = pods.logs(&guest, &LogParams::default()).await.unwrap();
        // The order relative to stderr is undefined, because C buffers stdout.
        assert!(
            log.contains(&format!("Hello, Kate! This is {says}")),
            "{log}"
        );
        let reads_files = language != "assemblyscript";
        assert_eq!(log.contains("\nshortbread\n"), reads_files, "{log}");
        assert_eq!(exit, code, "{guest}: {log}");
    }
}

#[tokio::test]
async fn a_server_of_wasi_0_3_keeps_its_sandbox_as_long_as_it_may() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["streams"]);
    let client = cluster.client().await;
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let spec = json!({ "containers": [server("streams:v1")] });
    create(&pods, "shared", json!({}), spec.clone()).await;
    let alone = json!({ "euston.dev/sandbox-requests": "1" });
    create(&pods, "alone", alone, spec.clone()).await;
    let wrong = json!({ "euston.dev/sandbox-requests": "none" });
    create(&pods, "wrong", wrong, spec).await;
    web::node_port(&client, "shared", 31_122).await;
    web::node_port(&client, "alone", 31_123).await;
    let second = "request 2 of this sandbox, 1 at once\n";
    answers("http://127.0.0.1:31122/", second).await;
    answers("http://127.0.0.1:31123/healthz", "ok\n").await;
    for _ in 0..5 {
        let text = web::get(&web::client(), "http://127.0.0.1:31123/").await;
        let text = text.unwrap();
        assert_eq!(text, "request 1 of this sandbox, 1 at once\n");
    }
    until("the wrong annotation is named", || async {
        let pod = serde_json::to_value(pods.get("wrong").await.unwrap()).unwrap();
        let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
        let message = waiting["message"].as_str().unwrap_or_default();
        if message.contains("euston.dev/sandbox-requests is \"none\"") {
            Ok(())
        } else {
            Err(pod["status"].to_string())
        }
    })
    .await;
}

#[tokio::test]
async fn settings_follow_their_config_map_and_logs_have_a_level() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["settings"]);
    let client = cluster.client().await;
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let maps = menu(&client).await;
    let mut main = server("settings:v1");
    main["envFrom"] = json!([{ "configMapRef": { "name": "menu" } }]);
    create(&pods, "reader", json!({}), json!({ "containers": [main] })).await;
    web::node_port(&client, "reader", 31_124).await;
    answers("http://127.0.0.1:31124/today", "shortbread\n").await;
    let change = json!({ "data": { "today": "ginger snap", "tomorrow": "none" } });
    maps.patch("menu", &PatchParams::default(), &Patch::Merge(change))
        .await
        .unwrap();
    answers("http://127.0.0.1:31124/today", "ginger snap").await;
    answers(
        "http://127.0.0.1:31124/",
        "today=ginger snap\ntomorrow=none\n",
    )
    .await;
    let missing = web::get(&web::client(), "http://127.0.0.1:31124/yesterday").await;
    assert!(format!("{missing:?}").contains("404"), "{missing:?}");
    until("the log says so", || async {
        let log = pods.logs("reader", &LogParams::default()).await.unwrap();
        let line = "WARN settings: there is no yesterday";
        if log.lines().any(|said| said == line) {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
}
