//! The command, cron, MQTT and Redis triggers, and HTTP middleware.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Patch, PatchParams};

use super::*;

/// Writes a manifest in which `PROBE` is the source of the asynchronous probe, and returns its path.
fn manifest(cluster: &Cluster, name: &str, rest: &str) -> String {
    let rest = rest.replace("PROBE", &format!("{:?}", guest("spin-probe-async.wasm")));
    let path = cluster.dir.join(format!("{name}.toml"));
    let text = format!("spin_manifest_version = 2\napplication.name = '{name}'\n{rest}");
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn deploy_cron(cluster: &Cluster, expression: &str, flag: &str) {
    let rest = format!(
        "trigger.cron = [{{ component = 'job', cron_expression = '{expression}' }}]
        component.job.source = PROBE"
    );
    deploy(cluster, &[&manifest(cluster, "report", &rest), flag]);
}

/// The first and last second of each run in the pods' logs, in order.
async fn runs(client: &kube::Client) -> Vec<(u64, u64)> {
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    let mut runs = Vec::new();
    for pod in pods.list(&ListParams::default()).await.unwrap() {
        let (name, params) = (pod.metadata.name.unwrap(), LogParams::default());
        let log = pods.logs(&name, &params).await.unwrap_or_default();
        let times = (log.lines()).filter_map(|l| l.split_once("cron ran ")?.1.split_once(' '));
        runs.extend(times.map(|(start, end)| (start.parse().unwrap(), end.parse().unwrap())));
    }
    runs.sort_unstable();
    runs
}

#[tokio::test]
async fn a_schedule_runs_on_one_replica_at_a_time_and_wakes_its_deployment() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    let client = cluster.client().await;
    let deployments: Api<Deployment> = Api::default_namespaced(client.clone());
    let leases: Api<Lease> = Api::default_namespaced(client.clone());
    deploy_cron(&cluster, "* * * * * * *", "--replicas=3");
    logged(&client, "cron ran", 3).await;
    let ran = runs(&client).await;
    assert!(ran.windows(2).all(|two| two[0].1 <= two[1].0), "{ran:?}");

    // The new version's schedule replaces the old one, which would keep the pods busy.
    deploy_cron(&cluster, "0 0 0 1 1 * 4000", "--scale-to-zero=2s");
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    until("it has scaled to zero", || async {
        let left = pods.list(&ListParams::default()).await.unwrap().items.len();
        let replicas = deployments.get("report").await.unwrap().spec.replicas;
        let is_idle = left == 0 && replicas == Some(0);
        is_idle.then_some(()).ok_or(format!("{left} pods"))
    })
    .await;

    // Makes the stored schedule due, instead of waiting for it.
    let all = leases.list(&ListParams::default()).await.unwrap().items;
    let [lease] = &all[..] else { panic!("{all:?}") };
    let key = "euston.dev/schedule";
    let due = lease.metadata.annotations.as_ref().unwrap()[key]
        .replace("0 0 0 1 1 * 4000", "* * * * * *");
    let patch = Patch::Merge(json!({"metadata": {"annotations": {key: due}}}));
    let (name, params) = (
        lease.metadata.name.as_ref().unwrap(),
        PatchParams::default(),
    );
    let patched = leases.patch(name, &params, &patch).await.unwrap();
    until("a pod has started and restored the schedule", || async {
        let now = leases.get(name).await.unwrap().metadata.annotations;
        (now != patched.metadata.annotations)
            .then_some(())
            .ok_or(format!("{now:?}"))
    })
    .await;
}

#[tokio::test]
async fn messages_middleware_and_commands_reach_their_components() {
    let Some(broker) = Server::mqtt() else { return };
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    expose(&client, "broker", 1883, &broker).await;
    let address = broker.url("broker", 1883);
    let (blocking, layer) = (
        guest("spin-probe.wasip1.wasm"),
        guest("spin-middleware.wasm"),
    );
    let rest = format!(
        "application.trigger.mqtt.address = '{address}'
        trigger.mqtt = [{{ component = 'async', topic = 'orders/+', qos = '2' }}]
        trigger.http = [
            {{ route = '/async/...', component = 'async' }},
            {{ route = '/blocking/...', component = 'blocking' }},
            {{ route = '/wrapped/...', component = 'async', dependencies.middleware = [
                {{ path = {layer:?}, inherit_configuration = ['variables'] }}, {{ path = {layer:?} }},
            ] }},
        ]
        component.async = {{ source = PROBE, allowed_outbound_hosts = ['mqtt://broker'], variables.label = 'outer' }}
        component.blocking = {{ source = {blocking:?}, allowed_outbound_hosts = ['mqtt://broker'] }}"
    );
    let url = deploy(
        &cluster,
        &[&manifest(&cluster, "events", &rest), "--node-port=31417"],
    );
    expect(&url, "/async/variable?label", r#"200 Ok("outer")"#).await;
    expect(
        &url,
        "/wrapped/variable?label",
        r#"200 outer: unlabelled: Ok("outer")"#,
    )
    .await;

    logged(&client, "subscribed to the MQTT topic", 1).await;
    broker.mosquitto("pub", "-t orders/stock -m lemon");
    for (route, message) in [("async", "rye"), ("blocking", "oat")] {
        expect(&url, &format!("/{route}/mqtt?{address}"), "Ok(())").await;
        logged(&client, &format!("got {message} on orders/{route}"), 1).await;
        expect(
            &url,
            &format!("/{route}/mqtt?mqtt://broker:1884"),
            "not permitted",
        )
        .await;
    }
    logged(&client, "got lemon on orders/stock", 1).await;

    let rest = format!(
        "trigger.command = [{{ component = 'print' }}]
        component.print = {{ source = {:?}, environment.OVEN = 'hot' }}",
        guest("envprint.wasip1.wasm")
    );
    deploy(
        &cluster,
        &[&manifest(&cluster, "once", &rest), "--", "ginger"],
    );
    logged(&client, "ginger", 1).await;
    logged(&client, "OVEN=hot", 1).await;
}

#[tokio::test]
async fn an_mqtt_trigger_reads_ahead_and_reports_its_connection() {
    let Some(broker) = Server::mqtt() else { return };
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    expose(&client, "broker", 1883, &broker).await;
    let run = |args: &[&str]| crate::harness::events::euston(&cluster.kubeconfig(), args);
    let release = |address: &str| {
        let rest = format!(
            "application.trigger.mqtt.address = '{address}'
            trigger.mqtt = [{{ component = 'job', topic = 'orders', qos = '1' }}]
            component.job.source = PROBE"
        );
        run(&["deploy", &manifest(&cluster, "packer", &rest)])
    };
    // The CPU limit makes the handler slower than the publisher.
    std::fs::write(
        cluster.dir.join("euston.toml"),
        "[limits]\ncpu = '200m'\nrequest-timeout = '1h'",
    )
    .unwrap();
    let (succeeded, text) = release(&broker.url("broker", 1883));
    assert!(succeeded, "{text}");
    let (succeeded, text) = release("mqtt://app:wrong@broker");
    assert!(!succeeded && text.contains("NotAuthorized"), "{text}");

    // Each part fits Mosquitto's queue, so that a busy machine loses nothing.
    for _ in 0..6 {
        broker.mosquitto("pub", "-t orders -q 1 -m rye --repeat 250");
    }
    logged(&client, "got rye", 1500).await;

    drop(broker);
    until("the status shows the disconnection", || async {
        let (_, text) = run(&["app", "status", "packer", "-o", "json"]);
        text.contains("TriggerDisconnected")
            .then_some(())
            .ok_or(text)
    })
    .await;
}

#[tokio::test]
async fn a_release_with_a_wrong_redis_password_fails_and_keeps_the_old_pod() {
    let Some(redis) = Server::redis() else { return };
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    expose(&client, "cache", 6379, &redis).await;
    let release = |address: &str| {
        let rest = format!(
            "application.trigger.redis.address = '{address}'
            trigger.redis = [{{ component = 'job', channel = 'orders' }}]
            component.job.source = PROBE"
        );
        let args = ["deploy", &manifest(&cluster, "packer", &rest)];
        crate::harness::events::euston(&cluster.kubeconfig(), &args)
    };
    let (succeeded, text) = release(&redis.url("cache", 6379));
    assert!(succeeded, "{text}");
    let (succeeded, text) = release("redis://:hunter2@cache");
    assert!(
        !succeeded && text.contains("WRONGPASS") && !text.contains("hunter2"),
        "{text}"
    );
    logged(&client, "subscribed to the Redis channels", 1).await;
}
