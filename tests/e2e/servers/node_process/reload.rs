//! Reloads servers and agents under load.

use k8s_openapi::jiff::Timestamp;

use super::*;
use crate::harness::traffic::Traffic;

impl Installation {
    fn install_script(&self, script: &str) {
        let file = self.site.data("script");
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
        self.install(&file);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_fenced_pods_and_databases_stop_before_they_start_again() {
    let host = Installation::new();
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
    host.apply(json!(super::super::failure::once())).await;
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
    let host = Installation::new();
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
    host.readiness("web").await;

    host.configure("s1", &json!({}));
    host.reload("s1").await.unwrap();
    assert_ne!(programs(&server).await[0], old[0]);
    traffic.went_on("a reload that works").await;
    traffic.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_stays_ready_through_a_reload_while_no_server_responds() {
    let host = Installation::new();
    let (server, _agent) = (host.server(&json!({})), host.agent());
    host.run(("w1", "hello"), 30_001, on("w1"), slow_probe())
        .await;
    let before = host.readiness("w1").await;
    let traffic = Traffic::begin(&[host.url(101, 30_001).await]);

    kill_process(Pid::from_child(&server.child), Signal::STOP).unwrap();
    let reloaded = host.reload("w1").await;
    kill_process(Pid::from_child(&server.child), Signal::CONT).unwrap();
    reloaded.unwrap();
    let client = server.client().await;
    crate::harness::events::until_object(&client, "/api/v1/namespaces/default/pods", |list| {
        let container = &list["items"][0]["status"]["containerStatuses"][0];
        container["ready"] == true && container["restartCount"] == 1
    })
    .await;
    traffic.went_on("the reload").await;
    traffic.end().await;
    assert_eq!(host.readiness("w1").await, before);
}
