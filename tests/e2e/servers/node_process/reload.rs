//! Reloads servers and agents under load.

use k8s_openapi::jiff::Timestamp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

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
    let server = host.server(&json!({}));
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
    let connect = || TcpStream::connect((site.address(1), 30_001));
    let ping_on = async |stream: &mut TcpStream| -> std::io::Result<[u8; 7]> {
        stream.write_all(b"*1\r\n$4\r\nPING\r\n").await?;
        let mut response = [0; 7];
        stream.read_exact(&mut response).await.map(|_| response)
    };
    let ping = async || ping_on(&mut connect().await?).await;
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
        let (mut open, client) = (connect().await.unwrap(), server.client().await);
        ping_on(&mut open).await.unwrap();
        // The other pods do not wait for the command, which this client keeps from stopping.
        let talk = async move {
            let mut restarted = 0;
            while restarted < 3 {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                let pods =
                    crate::harness::events::get(&client, "/api/v1/namespaces/default/pods").await;
                restarted = pods.to_string().matches(r#""restartCount":1"#).count();
                ping_on(&mut open).await.expect("the old command runs");
            }
        };
        tokio::join!(host.reload("s1"), talk).0.unwrap();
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
    let write_key = |letter: &str| {
        let keys = json!([{"name": "k", "secret": letter.repeat(32)}]);
        let resources =
            json!([{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}]);
        let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources});
        host.configure("keys", &file);
    };
    write_key("A");
    let mut command = host.command("server", "s1", 1, &json!({"ingress-http": 9080}));
    let server = Machine::spawn(command.arg("--encryption-provider-config=keys.yaml"));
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
    let in_mode = |mode: &str, action: &str| {
        format!(
            "[ \"$1\" = {mode} ] && {action}; exec {} \"$@\"",
            good.display()
        )
    };
    for (script, why) in [
        (
            "echo 'a library is missing' >&2; exit 127",
            "a library is missing",
        ),
        ("echo hello", "it is not Euston"),
        (&in_mode("node-for-parent", "exit 3"), "exit status: 3"),
        (
            &in_mode("server", "ulimit -c 0 && kill -ABRT $$"),
            "SIGABRT",
        ),
    ] {
        host.install_script(script);
        fails(why).await;
    }
    host.install(&binary());
    let taken = std::net::TcpListener::bind((host.site.address(1), 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    for (settings, why) in [
        (
            json!({"ingress-http": 9090, "scheduler-config": "missing.yaml"}),
            "missing.yaml",
        ),
        (
            json!({"audit-log-path": "s1.yaml/audit.log"}),
            "cannot open the audit log",
        ),
        (
            json!({"acme-directory": "https://localhost", "acme-ca-file": "ca.pem"}),
            "ca.pem",
        ),
        (json!({"cloud-provider": "exec"}), "requires --cloud-config"),
        (json!({"election-timeout": 100}), "at least 4 times"),
        (json!({"backup-to": "s1.yaml"}), "is a file"),
        (json!({"tls-san": "é"}), "--tls-san"),
        (json!({"dns-port": port}), "for --dns-port"),
        (
            json!({"ingress-http": 9080, "ingress-https": 9080}),
            "are both 9080",
        ),
        (json!({"colour": "red"}), "unknown key \"colour\""),
        (
            json!({"api-port": 7443}),
            "--api-port from 6443 to 7443 needs a restart",
        ),
    ] {
        host.configure("s1", &settings);
        fails(why).await;
    }
    // The previous binary could not start with this file either.
    host.configure("s1", &json!({}));
    write_key("B");
    fails("the provider key").await;
    write_key("A");
    assert_eq!(server.node_processes(), [first]);

    // The new node fails after the old one has stopped accepting: its port is one that the node has for another purpose.
    host.configure("s1", &json!({"dns-port": 10_250}));
    fails("cannot serve DNS").await;
    assert_eq!(programs(&server).await, old);

    // The new control plane fails after the old one has stopped.
    host.configure("s1", &json!({"ingress-http": 9090}));
    host.install_script(&in_mode(
        "server",
        r#"set -- "$@" --scheduler-config=missing.yaml"#,
    ));
    fails("missing.yaml").await;
    assert_eq!(programs(&server).await, old);
    host.readiness("web").await;
    let gateway = format!("http://{}:9080/", host.site.address(1));
    let response = web::get_once(&gateway).await.unwrap_err();
    assert!(response.contains("404"), "{response}");

    host.install(&binary());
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
