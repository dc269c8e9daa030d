//! Reloads servers and agents under load.

use k8s_openapi::jiff::Timestamp;

use super::super::traffic::Traffic;
use super::*;

impl Installation {
    /// Runs `euston reload` for a machine, and returns its error.
    async fn reload(&self, name: &str) -> Result<(), String> {
        let mut command = tokio::process::Command::new(binary());
        command.args(["reload", "--timeout", "2m", "--data-dir"]);
        let output = command.arg(self.site.data(name)).output().await.unwrap();
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    }

    fn install_script(&self, script: &str) {
        let file = self.site.data("script");
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
        self.install(&file);
    }
}

/// The inodes of the programs that a machine and its node run.
async fn programs(machine: &Machine) -> [u64; 2] {
    let pids = [
        Pid::from_child(&machine.child),
        node_process(machine, None).await,
    ];
    pids.map(|pid| {
        fs::metadata(format!("/proc/{}/exe", pid.as_raw_pid()))
            .unwrap()
            .ino()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_replaces_the_binary_and_fails_no_request() {
    let host = Installation::new(163);
    let (server, agent) = (host.server(&json!({})), host.agent());
    let (site, client) = (&host.site, server.client().await);
    let mut urls = Vec::new();
    for (node, port) in [("s1", 30_001), ("w1", 30_002)] {
        host.run((node, "hello"), port, on(node), slow_probe())
            .await;
        urls.extend([host.url(1, port).await, host.url(101, port).await]);
    }
    host.run(("tally", "tally"), 30_003, on("s1"), json!({}))
        .await;
    urls.push(host.url(1, 30_003).await);
    let backend = json!({"service": {"name": "s1", "port": {"number": 80}}});
    host.apply(&json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": "all"}, "spec": {"defaultBackend": backend},
    }));
    urls.push(
        host.url(1, crate::network::gateway(&client, "s1").await.0.port())
            .await,
    );
    let before = ["s1", "w1"].map(|name| host.readiness(name));
    let traffic = Traffic::begin(&urls);

    let installed = host.install(&binary());
    for (machine, name, url) in [(&server, "s1", &urls[0]), (&agent, "w1", &urls[3])] {
        let drip = format!("{url}/drip?n=5&ms=1000").parse().unwrap();
        let in_flight = web::client().get(drip).await.unwrap().into_body();
        host.reload(name).await.unwrap();
        let lines = http_body_util::BodyExt::collect(in_flight)
            .await
            .unwrap()
            .to_bytes();
        assert_eq!(String::from_utf8_lossy(&lines).lines().count(), 5);
        assert_eq!(programs(machine).await, [installed; 2]);
        traffic.went_on(name).await;
    }
    // The new program can be reloaded too, and reads the file again.
    host.configure("s1", &json!({"node-label": "reloaded=yes"}));
    let former = node_process(&server, None).await;
    kill_process(Pid::from_child(&server.child), Signal::HUP).unwrap();
    site.kubectl("s1")
        .until("get nodes -l reloaded=yes", |text| text.contains("s1"))
        .await;
    node_process(&server, Some(former)).await;
    host.reload("s1").await.unwrap();
    traffic.went_on("SIGHUP").await;
    traffic.end().await;
    assert_eq!(["s1", "w1"].map(|name| host.readiness(name)), before);

    for mut machine in [agent, server] {
        let node = node_process(&machine, None).await;
        kill_process(Pid::from_child(&machine.child), Signal::TERM).unwrap();
        ended(Pid::from_child(&machine.child)).await;
        assert!(machine.child.wait().unwrap().success());
        assert!(rustix::process::test_kill_process(node).is_err());
    }
    assert!(
        host.reload("s1")
            .await
            .unwrap_err()
            .contains("no server or agent runs")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_fenced_pods_and_databases_stop_before_they_start_again() {
    let host = Installation::new(164);
    let _server = host.server(&json!({}));
    let (site, kubectl) = (&host.site, host.site.kubectl("s1"));
    host.run(
        ("pantry", "pantry"),
        30_001,
        json!({}),
        json!({"args": ["serve", "0.0.0.0:80"]}),
    )
    .await;
    site.ask(
        "s1",
        &["image", "push", &guest("counter.wasm"), "counter:v1"],
    );
    host.apply(&json!(super::super::failure::once()));
    site.deploy_bank();
    let balance = format!("http://{}:30080/balance", site.address(1));
    until("the bank responds", || web::get_once(&balance)).await;
    kubectl
        .until("logs once-0 --tail 1", |log| !log.is_empty())
        .await;
    let ping = async || -> std::io::Result<[u8; 7]> {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut stream = tokio::net::TcpStream::connect((site.address(1), 30_001)).await?;
        stream.write_all(b"*1\r\n$4\r\nPING\r\n").await?;
        let mut response = [0; 7];
        stream.read_exact(&mut response).await.map(|_| response)
    };
    until("the command listens", || async {
        ping().await.map_err(|e| e.to_string())
    })
    .await;

    let traffic = Traffic::begin(std::slice::from_ref(&balance));
    let transfers = std::cell::Cell::new(0);
    let is_done = std::cell::Cell::new(false);
    let clients = async {
        let (http, mut after) = (web::client(), 0);
        while after < 10 {
            assert_eq!(&ping().await.unwrap(), b"+PONG\r\n");
            let transfer = format!("transfer?from=1&to=2&amount=0&id={}", transfers.get());
            let request = http::Request::post(balance.replace("balance", &transfer));
            let response = http
                .request(request.body(Default::default()).unwrap())
                .await;
            assert_eq!(response.unwrap().status(), 200);
            transfers.set(transfers.get() + 1);
            after += usize::from(is_done.get());
        }
    };
    let reload = async {
        traffic.went_on("the start").await;
        host.reload("s1").await.unwrap();
        is_done.set(true);
    };
    let both = tokio::time::timeout(2 * PATIENCE, async { tokio::join!(clients, reload) });
    both.await.unwrap();
    traffic.end().await;
    let totals: Value = serde_json::from_str(&web::get_once(&balance).await.unwrap()).unwrap();
    assert_eq!(totals["transfers"], transfers.get());

    let time = |line: Option<&str>| line?.split(' ').next()?.parse::<Timestamp>().ok();
    let old = kubectl
        .until("logs once-0 --timestamps --previous --tail 1", |_| true)
        .await;
    let new = kubectl
        .until("logs once-0 --timestamps --limit-bytes 200", |log| {
            !log.is_empty()
        })
        .await;
    assert!(
        time(old.lines().last()).unwrap() < time(new.lines().next()).unwrap(),
        "{old}\n{new}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_that_fails_says_why_and_the_old_binary_keeps_serving() {
    let host = Installation::new(165);
    let server = host.server(&json!({}));
    host.run(("web", "hello"), 30_001, json!({}), json!({}))
        .await;
    let traffic = Traffic::begin(&[host.url(1, 30_001).await]);
    let (old, first) = (programs(&server).await, node_process(&server, None).await);
    let good = host.site.data("bin/good");
    fs::hard_link(host.program(), &good).unwrap();
    let fails = async |why: &str| {
        let error = host.reload("s1").await.unwrap_err();
        assert!(
            error.contains(why) && error.contains("keeps running"),
            "{error}"
        );
        traffic.went_on(why).await;
    };

    // These end before the old node has changed anything.
    let without_node = format!(
        "[ \"$1\" = node-for-parent ] && exit 3; exec {} \"$@\"",
        good.display()
    );
    for (script, why) in [
        (
            "echo 'a library is missing' >&2; exit 127",
            "a library is missing",
        ),
        ("echo hello", "it is not Euston"),
        (&without_node, "exit status: 3"),
    ] {
        host.install_script(script);
        fails(why).await;
    }
    host.install(&binary());
    for (settings, why) in [
        (json!({"colour": "red"}), "unknown key \"colour\""),
        (
            json!({"api-port": 7443}),
            "--api-port from 6443 to 7443 needs a restart",
        ),
    ] {
        host.configure("s1", &settings);
        fails(why).await;
    }
    assert_eq!(server.node_processes(), [first]);

    // The new node fails after the old one has stopped accepting.
    let taken = std::net::TcpListener::bind((host.site.address(1), 0)).unwrap();
    host.configure(
        "s1",
        &json!({"dns-port": taken.local_addr().unwrap().port()}),
    );
    fails("cannot serve DNS").await;
    assert_eq!(programs(&server).await, old);

    // The new control plane fails after the old one has stopped.
    host.configure("s1", &json!({"scheduler-config": "missing.yaml"}));
    fails("missing.yaml").await;
    assert_eq!(programs(&server).await[0], old[0]);
    host.readiness("web");

    host.configure("s1", &json!({}));
    host.reload("s1").await.unwrap();
    assert_ne!(programs(&server).await[0], old[0]);
    traffic.went_on("a reload that works").await;
    traffic.end().await;
}
