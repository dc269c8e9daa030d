//! Traces and pod logs over OTLP.

use std::process::{Command, Stdio};

use euston_tests::wait::{PATIENCE, until};
use http::Request;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use super::collector::{Collector, Record};
use super::{Api, DEPLOYMENTS, deployment};
use crate::cluster::{Cluster, binary, finish, guest};
use crate::web::get_once;

/// Sends a request to node 1 as a child of the span that it returns, once the node port is open.
async fn send(trace: u8, sampled: bool, target: &str, body: &str) -> Record {
    let (trace, id) = (format!("{trace:032x}"), "00000000000000ab");
    let client = Client::builder(TokioExecutor::new()).build_http();
    let send = || async {
        let request = Request::post(format!("http://127.0.0.1:{target}"));
        let parent = format!("00-{trace}-{id}-0{}", u8::from(sampled));
        let request = request.header("traceparent", parent).body(body.to_owned());
        let response = tokio::time::timeout(PATIENCE, client.request(request.unwrap())).await;
        response.unwrap().map_err(|error| error.to_string())
    };
    until("the node port is open", send).await;
    [("trace".into(), trace), ("id".into(), id.into())].into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trace_follows_a_request_across_nodes_and_logs_name_their_pod() {
    let collector = Collector::start().await;
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.url),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b"),
        ("OTEL_SERVICE_NAME", "edge"),
        ("OTEL_RESOURCE_ATTRIBUTES", "k8s.cluster.name=a%2Cb"),
        ("OTEL_TRACES_SAMPLER", "parentbased_always_off"),
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
        // Only the flush at shutdown exports logs.
        ("OTEL_BLRP_SCHEDULE_DELAY", "3600000"),
    ];
    let cluster = Cluster::start_with_env(&["--nodes", "2"], &env);
    let api = Api(cluster.client().await);
    cluster.push_guests(&["tally", "hello", "streams"]);
    assert!(
        cluster
            .push(&guest("spin-databases.wasip1.wasm"), "sql:v1")
            .status
            .success()
    );
    for (name, port) in [
        ("backend", 31_881),
        ("shop", 31_882),
        ("p3", 31_883),
        ("sql", 31_884),
    ] {
        api.service(name, port, true).await;
    }
    for (name, image) in [("shop", "tally"), ("p3", "streams"), ("sql", "sql")] {
        api.create(DEPLOYMENTS, deployment(name, image, 1)).await;
    }
    let caller = send(
        1,
        true,
        "31884/sqlite",
        "default\nselect 'secret'\nnonsense",
    )
    .await;
    let gateway = collector.child(&caller, &[]).await;
    let sql = collector.child(&gateway, &[("service.name", "sql")]).await;
    collector
        .child(&sql, &[("name", "SELECT"), ("db.system.name", "sqlite")])
        .await;
    collector
        .child(&sql, &[("name", "NONSENSE"), ("error.type", "_OTHER")])
        .await;

    // The backend is created once the shop's call waits for it.
    let (caller, ()) = tokio::join!(send(2, true, "31882/visit?secret", ""), async {
        let held = r#"euston_workload_queued_requests{namespace="default",workload_kind="Deployment",workload="backend"}"#;
        api.metric(1, held, 1).await;
        api.create(DEPLOYMENTS, deployment("backend", "hello", 2))
            .await;
    });
    let gateway = [
        ("name", "POST"),
        ("kind", "SERVER"),
        ("service.name", "edge"),
        ("k8s.cluster.name", "a,b"),
        ("url.path", "/visit"),
        ("client.address", "127.0.0.1"),
        ("http.response.status_code", "200"),
    ];
    let gateway = collector.child(&caller, &gateway).await;
    let shop = [("k8s.deployment.name", "shop"), ("k8s.node.name", "node-1")];
    let shop = collector.child(&gateway, &shop).await;
    collector
        .child(&shop, &[("db.operation.name", "increment")])
        .await;
    let call = collector
        .child(
            &shop,
            &[("kind", "CLIENT"), ("url.full", "http://backend/")],
        )
        .await;
    collector
        .child(
            &call,
            &[("name", "cold start"), ("euston.served_by", "pod")],
        )
        .await;
    let backend = [("service.name", "backend"), ("k8s.node.name", "node-2")];
    let backend = collector.child(&call, &backend).await;

    // A WASI 0.3 sandbox is reused, and its calls belong to the current request.
    send(3, false, "31883/fetch?url=http://backend/", "").await;
    let caller = send(4, true, "31883/fetch?url=http://backend/panic", "").await;
    let gateway = collector.child(&caller, &[]).await;
    let p3 = collector.child(&gateway, &[("service.name", "p3")]).await;
    let call = collector.child(&p3, &[("kind", "CLIENT")]).await;
    collector.child(&call, &[("error.type", "500")]).await;

    assert!(tokio::task::block_in_place(|| cluster.interrupt().0));
    let lines = collector.matching(&[
        ("log.iostream", "stderr"),
        ("k8s.namespace.name", "default"),
        ("k8s.pod.name", &backend["k8s.pod.name"]),
        ("k8s.container.name", "main"),
    ]);
    assert!(
        lines.iter().any(|line| line["body"].contains("panicked")),
        "{lines:?}"
    );
    for record in collector.matching(&[]) {
        let is_sampled =
            |trace: &String| trace.ends_with(['1', '2', '4']) && trace.starts_with("0000");
        assert!(record.get("trace").is_none_or(is_sampled), "{record:?}");
        assert!(!format!("{record:?}").contains("secret"), "{record:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_do_not_wait_for_a_collector_and_drops_are_counted() {
    // The kernel completes connections to this listener, which never responds.
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let traces = format!("http://{}", hanging.local_addr().unwrap());
    let collector = Collector::start().await;
    let logs = format!("{}/absent", collector.url);
    let env = [
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &*traces),
        ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "3600000"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "4"),
        ("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", &*logs),
        ("OTEL_BLRP_SCHEDULE_DELAY", "10"),
    ];
    let cluster = Cluster::start_with_env(&["--workload-metrics=false"], &env);
    let api = Api(cluster.client().await);
    cluster.push_guests(&["hello"]);
    api.service("web", 31_885, true).await;
    api.create(DEPLOYMENTS, deployment("web", "hello", 1)).await;
    until("it responds", || get_once("http://127.0.0.1:31885/")).await;
    for _ in 0..20 {
        get_once("http://127.0.0.1:31885/").await.unwrap();
    }
    get_once("http://127.0.0.1:31885/panic").await.unwrap_err();
    let dropped = |labels| format!("euston_telemetry_dropped_total{{{labels}}}");
    // Two spans for each request, less one batch and a full queue.
    api.metric(1, &dropped(r#"signal="traces",reason="queue_full""#), 36)
        .await;
    api.metric(1, &dropped(r#"signal="logs",reason="export_failed""#), 1)
        .await;
    assert!(!api.of_node(1, "metrics").await.contains("euston_workload_"));
    assert!(cluster.interrupt().0);
}

#[test]
fn an_unsupported_protocol_or_an_unusable_ca_file_is_an_error_at_start() {
    for (name, value, expect) in [
        ("PROTOCOL", "grpc", "use http/protobuf"),
        ("CERTIFICATE", "/dev/zero", "it is larger than 1 MiB"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut dev = Command::new(binary());
        dev.args(["dev", "--data-dir"]).arg(dir.path());
        dev.env("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1");
        dev.env(format!("OTEL_EXPORTER_OTLP_{name}"), value);
        let output = finish(dev.stderr(Stdio::piped()).spawn().unwrap(), "euston dev");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(expect),
            "{error}"
        );
    }
}
