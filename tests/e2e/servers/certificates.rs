//! Certificate renewal and rotation.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, ListParams, LogParams, PostParams};
use serde_json::Value;

use super::{Machine, Site, available, client, config_map, deployment};
use crate::cluster::{Cluster, binary, finish, guest};
use crate::harness::clock::MovableClock;
use crate::web::{get_once, node_port};

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
pub(super) fn assert_fails(output: &Output, words: &str) {
    let error = stderr(output);
    assert!(!output.status.success() && error.contains(words), "{error}");
}

fn with_kubeconfig(file: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(args).args(["-o", "json", "--kubeconfig"]);
    command.arg(file).output().unwrap()
}

/// One field of each certificate in the output of `certificate check`, without the CAs.
fn leaves<'a>(check: &'a Value, field: &str) -> Vec<&'a str> {
    let all = check["certificates"].as_array().unwrap().iter();
    let all = all.filter(|one| one["name"] != "ca");
    all.map(|one| one[field].as_str().unwrap()).collect()
}

/// Processes whose wall clock is the real one plus the offset in a file.
struct FakeClock<'a> {
    site: &'a Site,
    wall: MovableClock,
}

impl FakeClock<'_> {
    fn euston(&self, args: &[&str]) -> Command {
        let mut command = Command::new(binary());
        self.wall.apply(command.args(args));
        command.env("KUBECONFIG", self.site.kubeconfig("s1"));
        command
    }

    fn start(&self, role: &str, name: &str, host: u8, more: &[&str]) -> Machine {
        let address = self.site.address(host);
        let mut command = self.euston(&[role, "--name", name, "--address", &address]);
        Machine::spawn(
            command
                .args(more)
                .arg("--data-dir")
                .arg(self.site.data(name)),
        )
    }

    /// Repeats a command until it succeeds.
    async fn eventually(&self, args: &[&str]) -> Value {
        until(&args.join(" "), || async {
            let output = self.euston(args).args(["-o", "json"]).output().unwrap();
            match output.status.success() {
                true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
                false => Err(stderr(&output)),
            }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_recovers_when_the_clock_jumps_past_every_expiry() {
    let site = Site::new();
    let Some(wall) = MovableClock::new(site.data("clock")) else {
        return;
    };
    let clock = FakeClock { site: &site, wall };
    let url = site.url(1);
    let [for_server, for_agent] =
        ["server", "agent"].map(|role| site.token(role).display().to_string());
    let _s1 = clock.start("server", "s1", 1, &[]);
    let join = ["--no-agent", "--join", &url, "--token", &for_server];
    let mut s2 = clock.start("server", "s2", 2, &join);
    site.voters("s1", 2).await;
    let join = ["--server", &url, "--token", &for_agent];
    let _w1 = clock.start("agent", "w1", 101, &join);
    let mut w2 = clock.start("agent", "w2", 102, &join);
    let before = clock.eventually(&["certificate", "check"]).await;
    assert_eq!(leaves(&before, "name").len(), 6 + 5 + 2, "{before}");

    // s1 and w1 keep running. s2 and w2 are switched off, so all their connections are new afterwards.
    s2.kill();
    w2.kill();
    clock.wall.set("+400d");
    let offline = clock
        .euston(&["certificate", "check", "--data-dir"])
        .arg(site.data("w2"))
        .output();
    assert_fails(&offline.unwrap(), "node of local is expired");
    let _s2 = clock.start("server", "s2", 2, &["--no-agent"]);
    let _w2 = clock.start("agent", "w2", 102, &["--server", &url]);
    let after = clock.eventually(&["certificate", "check"]).await;
    assert_eq!(leaves(&after, "status"), ["ok"; 13], "{after}");
    clock.eventually(&["token", "create"]).await;
}

/// Writes, and reads a pod's log from its node, over a new connection with the server's present kubeconfig.
async fn probe(kubeconfig: &Path, pod: &str, round: usize) {
    let client = client(kubeconfig).await;
    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    let map = config_map(&format!("probe-{round}"));
    maps.create(&PostParams::default(), &map).await.unwrap();
    let pods: Api<Pod> = Api::default_namespaced(client);
    pods.logs(pod, &LogParams::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_the_ca_are_rotated_without_a_failed_request() {
    const PORT: u16 = 31_791;
    let site = Site::new();
    let s1 = site.server(1, None, &["--no-agent"]);
    let mut s2 = site.server(2, Some(1), &["--no-agent"]);
    site.voters("s1", 2).await;
    let mut w1 = site.agent(1);
    let admin = s1.client().await;
    site.ask(
        "s1",
        &["image", "push", &guest("fileserver.wasm"), "hello:v1"],
    );
    let deployments: Api<Deployment> = Api::default_namespaced(admin.clone());
    deployments
        .create(&PostParams::default(), &deployment("web", 1))
        .await
        .unwrap();
    node_port(&admin, "web", PORT).await;
    available(&admin, "web", 1).await;
    let pods: Api<Pod> = Api::default_namespaced(admin.clone());
    let pod = pods
        .list(&ListParams::default())
        .await
        .unwrap()
        .items
        .remove(0);
    let pod = pod.metadata.name.unwrap();
    let mut w2 = site.agent(2);
    let old_kubeconfig = site.data("old-kubeconfig");
    std::fs::copy(site.kubeconfig("s1"), &old_kubeconfig).unwrap();

    let (stop, stopped) = tokio::sync::watch::channel(false);
    let kubeconfig = site.kubeconfig("s2");
    let probes = tokio::spawn(async move {
        let mut round = 0;
        while !*stopped.borrow() {
            probe(&kubeconfig, &pod, round).await;
            round += 1;
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        round
    });

    let before = site.ask("s1", &["certificate", "check"]);
    let after = site.ask("s2", &["certificate", "rotate"]);
    let (before, after) = (
        leaves(&before, "fingerprint"),
        leaves(&after, "fingerprint"),
    );
    assert_eq!((before.len(), after.len()), (12, 12));
    assert!(after.iter().all(|one| !before.contains(one)));

    w2.kill();
    let step = |goal| ["certificate", "rotate-ca", goal, "--force"];
    assert_fails(
        &site.euston("s1", &step("start")[..3]),
        "node w2 is unreachable",
    );
    assert_fails(&site.euston("s1", &step("finish")), "rotate-ca start");
    let started = site.ask("s1", &step("start"));
    let too_early = with_kubeconfig(&old_kubeconfig, &step("finish")[..3]);
    assert_fails(&too_early, "would stop working");
    let copy = site.data("new-kubeconfig");
    std::fs::copy(site.kubeconfig("s1"), &copy).unwrap();
    assert_eq!(site.ask("s2", &step("finish"))["ca"], started["ca"]);
    stop.send_replace(true);
    assert!(probes.await.unwrap() > 1);
    assert_fails(
        &with_kubeconfig(&old_kubeconfig, &["member", "list"]),
        "certificate",
    );

    // Pods and aggregated API servers are given the new CA alone, and guests trust it.
    let admin = client(&copy).await;
    let ca = std::fs::read_to_string(site.data("s2").join("pki/ca.crt")).unwrap();
    assert_eq!(
        euston_tls::Fingerprint::of_ca(&ca).unwrap().to_string(),
        started["ca"]
    );
    for (name, key) in [
        ("kube-root-ca.crt", "ca.crt"),
        ("extension-apiserver-authentication", "client-ca-file"),
    ] {
        let maps: Api<ConfigMap> = Api::namespaced(admin.clone(), "kube-system");
        until(name, || async {
            let data = maps.get(name).await.unwrap().data.unwrap();
            (data[key] == ca).then_some(()).ok_or(data[key].clone())
        })
        .await;
    }
    let url = format!(
        "http://{}:{PORT}/?get=https://kubernetes.default.svc/version",
        site.address(101)
    );
    until("a guest reaches the API", || async {
        let text = get_once(&url).await?;
        text.contains("200").then_some(()).ok_or(text)
    })
    .await;

    // With the tokens from before: a node that missed it all, a restarted node and server, a new node and server.
    w1.kill();
    s2.kill();
    let _s2 = site.server(2, Some(1), &["--no-agent"]);
    let _nodes = [1, 2, 3].map(|number| site.agent(number));
    let _s3 = site.server(3, Some(2), &["--no-agent"]);
    site.voters("s3", 3).await;
    let check = site.ask("s3", &["certificate", "check"]);
    let mut issuers = leaves(&check, "issuer");
    assert_eq!(issuers.len(), 3 * 5 + 3, "{check}");
    issuers.dedup();
    assert_eq!(
        issuers,
        [check["certificates"][0]["subject"].as_str().unwrap()]
    );
    assert_eq!(check["certificates"][0]["fingerprint"], started["ca"]);

    for (path, name) in [
        ("/metrics", "peer"),
        ("/api/v1/nodes/w1/proxy/metrics", "node"),
    ] {
        let request = http::Request::get(path).body(Vec::new()).unwrap();
        let metrics = admin.request_text(request).await.unwrap();
        let series = format!("euston_certificate_expiration_timestamp_seconds{{name=\"{name}\"");
        assert!(metrics.contains(&series), "{metrics}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dev_cluster_rotates_its_ca() {
    let cluster = Cluster::start(&[]);
    for goal in ["start", "finish"] {
        let output = with_kubeconfig(&cluster.kubeconfig(), &["certificate", "rotate-ca", goal]);
        assert!(output.status.success(), "{}", stderr(&output));
    }
    let request = http::Request::get("/api/v1/nodes/node-1/proxy/healthz").body(Vec::new());
    assert_eq!(
        cluster
            .client()
            .await
            .request_text(request.unwrap())
            .await
            .unwrap(),
        "ok"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_ca_stops_a_member_and_is_replaced_only_by_a_sole_server() {
    let site = Site::new();
    let mut servers = [
        site.server(1, None, &["--no-agent"]),
        site.server(2, Some(1), &["--no-agent"]),
    ];
    site.voters("s2", 2).await;
    servers.iter_mut().for_each(Machine::kill);
    let data = site.data("s2");
    std::fs::remove_dir_all(data.join("pki")).unwrap();
    let server = || {
        let mut command = Command::new(binary());
        command.args([
            "server",
            "--no-agent",
            "--name",
            "s2",
            "--address",
            &site.address(2),
        ]);
        command.arg("--data-dir").arg(&data);
        command
    };
    let refused = finish(server().stderr(Stdio::piped()).spawn().unwrap(), "s2");
    assert_fails(&refused, "copy pki/ca.* there from another server");
    assert!(!data.join("pki").exists());

    site.ask(
        "s1",
        &[
            "snapshot",
            "force-new",
            "--data-dir",
            data.to_str().unwrap(),
        ],
    );
    let refused = finish(server().stderr(Stdio::piped()).spawn().unwrap(), "s2");
    assert_fails(&refused, "Secrets are encrypted with its key");
    assert!(!data.join("pki").exists());
    let discard = [
        "encryption",
        "discard-secrets",
        "--name",
        "s2",
        "--data-dir",
        data.to_str().unwrap(),
        "--yes",
    ];
    assert_fails(&site.euston("s1", &discard[..6]), "--yes");
    assert!(site.ask("s1", &discard)["deleted"].as_u64() > Some(0));
    let log = site.data("s2.log");
    let mut logged = Command::new("sh");
    logged
        .args(["-c", "exec \"$@\" 2>\"$0\""])
        .arg(&log)
        .arg(binary())
        .args(server().get_args());
    let _alone = Machine::spawn(&mut logged);
    let log = std::fs::read_to_string(log).unwrap();
    assert!(
        log.contains("is missing from") && log.contains("making a new one"),
        "{log}"
    );
    assert_eq!(site.ask("s2", &["encryption", "enable"])["plaintext"], 0);
}
