//! Three servers behind a round-robin TCP load balancer.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use euston_images::Digest;
use euston_tests::wait::until;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use super::{Machine, Site, client};
use crate::cloud::Kubectl;
use crate::cluster::{binary, guest};

/// Gives each TCP connection to the next server that accepts it. It has its own thread, so a test may block.
pub(super) struct Balancer {
    pub(super) url: String,
    connections: Arc<AtomicUsize>,
    runtime: Option<Runtime>,
}

impl Balancer {
    /// Listens on the API port of the site's address `number`, which the servers need as `--tls-san`.
    pub(super) fn start(site: &Site, number: u8, servers: &[u8]) -> Self {
        let api = |number: &u8| format!("{}:6443", site.address(*number));
        let listener = std::net::TcpListener::bind(api(&number)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let servers: Arc<[String]> = servers.iter().map(api).collect();
        let connections = Arc::new(AtomicUsize::new(0));
        let count = connections.clone();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            while let Ok((client, _)) = listener.accept().await {
                let first = count.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(relay(client, servers.clone(), first));
            }
        });
        Self {
            url: site.url(number),
            connections,
            runtime: Some(runtime),
        }
    }

    /// How many connections it has accepted.
    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Writes the kubeconfig of the server `from` with this address, as that of the machine `name`.
    pub(super) fn write_kubeconfig(&self, site: &Site, from: &str, name: &str) -> PathBuf {
        let config = kube::config::Kubeconfig::read_from(site.kubeconfig(from)).unwrap();
        let mut config = serde_json::to_value(config).unwrap();
        config["clusters"][0]["cluster"]["server"] = json!(self.url);
        std::fs::create_dir_all(site.data(name)).unwrap();
        std::fs::write(site.kubeconfig(name), config.to_string()).unwrap();
        site.kubeconfig(name)
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }
}

async fn relay(mut client: TcpStream, servers: Arc<[String]>, first: usize) -> std::io::Result<()> {
    for turn in first..first + servers.len() {
        if let Ok(mut server) = TcpStream::connect(&servers[turn % servers.len()]).await {
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await?;
            break;
        }
    }
    Ok(())
}

const BALANCER: u8 = 50;
/// Repetitions of a step, so that every server gets it.
const ROUNDS: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_and_machines_work_through_a_round_robin_balancer() {
    let site = Site::new();
    let balancer = Balancer::start(&site, BALANCER, &[1, 2, 3]);
    let san = site.address(BALANCER);
    let flags = ["--no-agent", "--tls-san", &san];
    let _servers = [(1, None), (2, Some(BALANCER)), (3, Some(BALANCER))]
        .map(|(number, through)| site.server(number, through, &flags));
    let kubectl = Kubectl(balancer.write_kubeconfig(&site, "s1", "lb"));
    site.voters("lb", 3).await;
    let mut agent = site.command("agent", "w1", 101);
    agent.args(["--server", &balancer.url, "--token"]);
    let _agent = Machine::spawn(agent.arg(site.token("agent")));

    upload_with_a_connection_per_request(&site).await;
    for (round, file) in ["hello.wasm", "counter.wasm", "toolbox.wasm"]
        .iter()
        .enumerate()
    {
        let name = format!("app:v{round}");
        let pushed = site.ask("lb", &["image", "push", &guest(file), &name]);
        let pulled = site.ask("lb", &["image", "inspect", &name]);
        assert_eq!(pulled["digest"], pushed["digest"]);
    }
    // The node recognizes the balancer as its own registry.
    let run = format!("run tools --image={san}:6443/app:v2 --restart=Never -- sleep 600");
    kubectl.run(&run, "").unwrap();
    kubectl
        .run("run once --image=app:v2 --restart=Never -- echo logged", "")
        .unwrap();
    let phases = "get pods -o jsonpath={.items[*].status.phase}";
    kubectl
        .until(phases, |phases| phases == "Succeeded Running")
        .await;

    let jar = guest("wasmcloud-probe.wasm");
    site.ask("lb", &["image", "push", &jar, "jar:v1"]);

    let mut certificates = site.ask("lb", &["certificate", "check"]);
    for round in 0..ROUNDS {
        site.ask("lb", &["certificate", "rotate"]);
        let renewed = site.ask("lb", &["certificate", "check"]);
        assert_ne!(node_certificate(&renewed), node_certificate(&certificates));
        certificates = renewed;

        assert_eq!(
            kubectl.run("exec tools -- echo inside", "").unwrap().trim(),
            "inside"
        );
        assert_eq!(kubectl.run("logs once", "").unwrap().trim(), "logged");

        site.pass_on_blob("lb", "w1", ["first", "second", "third"][round])
            .await;
        a_database_is_changed_exported_and_imported(&site, round);

        let archive = site.data(&format!("backup-{round}.tar.gz"));
        let archive = archive.to_str().unwrap();
        site.ask("lb", &["backup", "save", archive]);
        site.ask("lb", &["backup", "verify", archive]);

        let before = balancer.connections();
        dashboard_lists(&site).await;
        assert!(balancer.connections() > before);
    }
    a_damaged_blob_is_repaired_for_backups(&site).await;
}

fn a_database_is_changed_exported_and_imported(site: &Site, round: usize) {
    let (copy, file) = (format!("copy{round}"), site.data(&format!("{round}.db")));
    let file = file.to_str().unwrap();
    let insert = "CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (randomblob(1500000))";
    site.ask("lb", &["db", "execute", "--create", "shop", insert]);
    site.ask("lb", &["db", "export", "shop", file]);
    site.ask("lb", &["db", "import", &copy, file]);
    let count = site.ask("lb", &["db", "execute", &copy, "SELECT count(*) FROM t"]);
    assert_eq!(count["rows"], json!([[round + 1]]));
}

fn node_certificate(check: &Value) -> &Value {
    let mut all = check["certificates"].as_array().unwrap().iter();
    all.find(|one| one["name"] == "node" && one["machine"] == "w1")
        .map(|one| &one["fingerprint"])
        .unwrap()
}

/// As skopeo does it. Abandoned uploads on every server do not get in the way.
async fn upload_with_a_connection_per_request(site: &Site) {
    let send = async |client: &kube::Client, request: http::request::Builder, body: &[u8]| {
        let request = request.body(body.to_vec().into()).unwrap();
        client.send(request).await.unwrap()
    };
    let connect = async || client(&site.kubeconfig("lb")).await;
    let begin = || Request::post("/v2/app/blobs/uploads/");
    for _ in 0..ROUNDS {
        let client = connect().await;
        for _ in 0..70 {
            assert_eq!(send(&client, begin(), b"").await.status(), 202);
        }
    }
    let content = vec![7; 3 << 20];
    let digest = Digest::of(&content);
    let mut response = send(&connect().await, begin(), b"").await;
    for chunk in content.chunks(1 << 20) {
        let patch = Request::patch(response.headers()["location"].to_str().unwrap());
        response = send(&connect().await, patch, chunk).await;
        assert_eq!(response.status(), 202);
    }
    let location = response.headers()["location"].to_str().unwrap();
    let put = Request::put(format!("{location}?digest={digest}"));
    assert_eq!(send(&connect().await, put, b"").await.status(), 201);
    for _ in 0..ROUNDS {
        let get = Request::get(format!("/v2/app/blobs/{digest}"));
        let body = send(&connect().await, get, b"").await.into_body();
        assert_eq!(Digest::of(&body.collect_bytes().await.unwrap()), digest);
    }
}

async fn dashboard_lists(site: &Site) {
    let mut command = Command::new(binary());
    command.args(["dashboard", "--no-open", "-o", "json", "--kubeconfig"]);
    let child = command
        .arg(site.kubeconfig("lb"))
        .stdout(Stdio::piped())
        .spawn();
    let mut dashboard = Machine {
        child: child.unwrap(),
        said: Value::Null,
    };
    let line = BufReader::new(dashboard.child.stdout.take().unwrap())
        .lines()
        .next();
    dashboard.said = serde_json::from_str(&line.unwrap().unwrap()).unwrap();
    let (base, token) = dashboard.said("url").split_once("/#token=").unwrap();
    let http = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    for (path, expect) in [
        ("/dashboard/images", r#""tag":"v2""#),
        ("/euston/v1/members", "s3"),
        ("/api/v1/namespaces/default/pods/once/log", "logged"),
    ] {
        let request = Request::get(format!("{base}{path}")).header("x-euston-token", token);
        let response = http.request(request.body(Empty::new()).unwrap()).await;
        let body = response
            .unwrap()
            .into_body()
            .collect()
            .await
            .unwrap()
            .to_bytes();
        let body = String::from_utf8_lossy(&body);
        assert!(body.contains(expect), "{path}: {body}");
    }
}

async fn a_damaged_blob_is_repaired_for_backups(site: &Site) {
    let wasm = std::fs::read(guest("hello.wasm")).unwrap();
    let blob = format!("images/blobs/sha256/{}", Digest::of(&wasm).hex());
    let copies = ["s1", "s2", "s3"].map(|server| site.data(server).join(&blob));
    let intact = || async {
        let is_intact = |copy: &PathBuf| std::fs::read(copy).is_ok_and(|bytes| bytes == wasm);
        let found = copies.each_ref().map(is_intact);
        (found == [true; 3])
            .then_some(())
            .ok_or(format!("{found:?}"))
    };
    until("every server has the blob", intact).await;
    std::fs::write(&copies[1], "damaged").unwrap();
    let archive = site.data("repaired.tar.gz");
    site.ask("s2", &["backup", "save", archive.to_str().unwrap()]);
    site.ask("s2", &["backup", "verify", archive.to_str().unwrap()]);
    intact().await.unwrap();

    for copy in &copies {
        std::fs::write(copy, "").unwrap();
    }
    site.ask("lb", &["image", "push", &guest("hello.wasm"), "app:v0"]);
    site.ask("lb", &["image", "inspect", "app:v0"]);
    until("the push has repaired every copy", intact).await;
}
