//! The shipped configuration, rules and RBAC, with Prometheus from `tests/fetch-prometheus.sh`.

use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use euston_tests::process::Process;
use euston_tests::wait::until;
use serde_json::Value;

use super::site::{Site, in_repository, load, run, tool};

const FETCH: &str = "fetch-prometheus.sh";
/// Enables the metrics that only some servers have.
const CONFIG: &str =
    "audit-log-path: DATA.audit\nbackup-to: DATA.backups\nacme-directory: https://127.0.0.1:1/";
/// A wildcard fails without a request to the CA.
const INGRESS: &str =
    "create ingress any --rule=*.example/=web:80,tls=any --annotation=kubernetes.io/tls-acme=true";

const EVENTING: &str = "
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: default}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: web}
spec: {broker: default, subscriber: {uri: 'http://web'}}
";

/// A claim that is bound without a pod.
const CLAIM: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {volume.kubernetes.io/selected-node: s1}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
";

fn shipped(name: &str) -> String {
    std::fs::read_to_string(in_repository("cli/packaging/prometheus").join(name)).unwrap()
}

#[test]
fn every_alert_fires_for_its_condition_and_has_a_runbook() {
    let Some(promtool) = tool("prometheus/promtool", FETCH) else {
        return;
    };
    let cases = in_repository("tests/e2e/monitoring/alerts_test.yml");
    run(
        Command::new(promtool).args(["test", "rules"]).arg(&cases),
        "",
    )
    .unwrap();
    let others = [cases, in_repository("docs/operations/production.md")];
    let others = others.map(|path| std::fs::read_to_string(path).unwrap());
    for line in shipped("alerts.yml").lines() {
        if let Some((_, alert)) = line.split_once("- alert: ") {
            assert!(others.iter().all(|text| text.contains(alert)), "{alert}");
        }
    }
}

/// Follows docs/operations/monitoring.md, with shorter intervals.
async fn start(site: &Site, mut command: Command, listen: &str) -> Process {
    let dir = site.dir.path();
    site.kubectl(1, "apply -f -", &shipped("rbac.yaml"))
        .unwrap();
    for (file, key) in [("token", "token"), ("ca.crt", "ca\\.crt")] {
        let line =
            format!("-n kube-system get secret prometheus-token -o jsonpath={{.data.{key}}}");
        let encoded = site.shows(1, &line, |text| !text.is_empty()).await;
        std::fs::write(dir.join(file), BASE64_STANDARD.decode(encoded).unwrap()).unwrap();
    }
    let template = r#"{range .items[*]}- targets: ["{.metadata.name}"]{"\n"}{end}"#;
    std::fs::write(dir.join("template"), template).unwrap();
    let line = format!("get nodes -o jsonpath-file={}/template", dir.display());
    let nodes = site.shows(1, &line, |text| text.lines().count() == 2).await;
    std::fs::write(dir.join("nodes.yml"), nodes).unwrap();
    let config = shipped("prometheus.yml")
        .replace("15s", "1s")
        .replace("api.example.com", &site.address(1))
        .replace("server-1.example.com", &site.address(1))
        .replace("server-2.example.com", &site.address(2))
        .replace(", \"server-3.example.com:6443\"", "");
    assert!(!config.contains("example.com"), "{config}");
    std::fs::write(dir.join("prometheus.yml"), config).unwrap();
    std::fs::write(dir.join("alerts.yml"), shipped("alerts.yml")).unwrap();
    command
        .current_dir(dir)
        .args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"]);
    command.args(["--web.listen-address", listen]);
    Process::start(command.into(), "prometheus", &dir.join("prometheus.log")).unwrap()
}

/// Waits until the `data` of a response of Prometheus's API satisfies a condition.
async fn api(listen: &str, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until(path, || async {
        let text = crate::web::get_once(&format!("http://{listen}/api/v1/{path}")).await?;
        let data = serde_json::from_str::<Value>(&text).unwrap()["data"].take();
        if holds(&data) { Ok(data) } else { Err(text) }
    })
    .await
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

mod nightly {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn prometheus_scrapes_every_metric_of_the_rules_with_the_shipped_role() {
        let programs =
            ["prometheus/prometheus", "prometheus/promtool"].map(|path| tool(path, FETCH));
        let [Some(prometheus), Some(promtool)] = programs else {
            return;
        };
        let Some(site) = Site::start(2, CONFIG).await else {
            return;
        };
        site.kubectl(1, "apply -f -", CLAIM).unwrap();
        let listen = &format!("{}:9090", site.address(1));
        let _prometheus = start(&site, Command::new(prometheus), listen).await;
        site.deploy(&["web"]).await;
        site.kubectl(1, INGRESS, "").unwrap();
        let _load = load(&site, &["/", "/", "/panic"]);
        site.kubectl(1, "apply -f -", EVENTING).unwrap();
        site.shows(1, "get triggers", |text| text.contains("True"))
            .await;
        let send = ["event", "send", "--type", "test", "--data", "1"];
        site.euston(1, &send).unwrap();

        api(listen, "targets", |data| {
            items(&data["activeTargets"])
                .filter(|target| target["health"] == "up")
                .count()
                == 6
        })
        .await;
        let rules = |data: &Value| -> Vec<Value> {
            let groups = items(&data["groups"]);
            groups
                .flat_map(|group| items(&group["rules"]))
                .cloned()
                .collect()
        };
        let loaded = api(listen, "rules", |data| {
            let rules = rules(data);
            let is_pending = |name| {
                rules
                    .iter()
                    .any(|rule| rule["name"] == name && rule["state"] == "pending")
            };
            rules.iter().all(|rule| rule["health"] == "ok")
                && is_pending("EustonWorkloadErrors")
                && is_pending("EustonWorkloadTraps")
        })
        .await;
        for rule in rules(&loaded) {
            let query = rule["query"].as_str().unwrap();
            let words = query.split(|c: char| !c.is_alphanumeric() && c != '_');
            // The other words with an underscore are labels.
            for metric in words.filter(|word| {
                word.contains('_') && !["status_class", "workload_kind"].contains(word)
            }) {
                let path = format!("query?query={metric}");
                api(listen, &path, |data| items(&data["result"]).count() > 0).await;
            }
        }
        let scheduled =
            "query?query=scheduler_schedule_attempts_total%7Bresult%3D%22scheduled%22%7D";
        api(listen, scheduled, |data| {
            items(&data["result"]).any(|series| series["value"][1] != "0")
        })
        .await;

        let get = |path: &str| {
            let line =
                format!("get --as=system:serviceaccount:kube-system:prometheus --raw {path}");
            site.kubectl(1, &line, "")
        };
        let node = "/api/v1/nodes/s1/proxy";
        for path in ["/metrics".to_owned(), format!("{node}/metrics")] {
            // etcd's own names for two gauges end in `_total`.
            let text = get(&path).unwrap();
            let lines = text.split_inclusive('\n');
            let text: String = lines
                .filter(|line| !line.contains("etcd_server_proposals_"))
                .collect();
            run(Command::new(&promtool).args(["check", "metrics"]), &text).unwrap();
        }
        for path in [
            "/pods",
            "/stats/traffic",
            "/metrics/%2e%2e/pods",
            "/metricsx",
        ] {
            let refusal = get(&format!("{node}{path}")).unwrap_err();
            assert!(refusal.contains("nodes/proxy"), "{path}: {refusal}");
        }
    }
}
