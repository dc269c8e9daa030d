//! A bank on replicated SQLite, a blob and expiring keys, through the loss of its owner, of a server and of the whole cluster.

mod clocks;

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::failure::signal;
use super::*;
use crate::web;

/// A request to a paused node is abandoned after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Transfers through two nodes, and remembers the acknowledged ones.
#[derive(Default)]
struct Clients {
    next_id: AtomicUsize,
    acknowledged: Mutex<BTreeSet<String>>,
    /// Per node.
    successes: [AtomicUsize; 2],
    violations: Mutex<Vec<String>>,
}

impl Clients {
    async fn run(self: Arc<Self>, node: usize, url: String) {
        let http = web::client();
        let deadline = Instant::now() + 4 * PATIENCE;
        while Instant::now() < deadline {
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            let (from, to) = (id % 10 + 1, id / 3 % 10 + 1);
            let transfer = format!("{url}/transfer?from={from}&to={to}&amount=7&id={id}");
            let request = http::Request::post(transfer).body(Default::default());
            let response = timeout(REQUEST_TIMEOUT, http.request(request.unwrap())).await;
            if response.is_ok_and(|response| response.is_ok_and(|one| one.status() == 200)) {
                self.acknowledged.lock().unwrap().insert(id.to_string());
                self.successes[node].fetch_add(1, Ordering::Relaxed);
            }
            let at_least = self.acknowledged.lock().unwrap().len() as u64;
            let balance = format!("{url}/balance");
            if let Ok(Ok(text)) = timeout(REQUEST_TIMEOUT, web::get(&http, &balance)).await {
                let found: Value = serde_json::from_str(&text).unwrap();
                if found["total"] != 10_000 || found["transfers"].as_u64() < Some(at_least) {
                    let violation = format!("after {at_least} transfers, {url} shows {text}");
                    self.violations.lock().unwrap().push(violation);
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits for further transfers through a node.
    async fn progress(&self, what: &str, node: usize) {
        let count = || self.successes[node].load(Ordering::Relaxed);
        let (before, began) = (count(), Instant::now());
        until(what, || async {
            let done = count() - before;
            (done >= 6).then_some(()).ok_or(format!("{done} transfers"))
        })
        .await;
        eprintln!("{what}: {:?}", began.elapsed());
    }
}

impl Site {
    /// Runs a pod that reads the blob of the previous one, and stores it again.
    pub(super) async fn pass_on_blob(&self, server: &str, node: &str, pod: &str) {
        let kubectl = self.kubectl(server);
        let manifest = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": pod, "annotations": {"euston.dev/replicated-data": "jar"}},
            "spec": {"nodeName": node, "restartPolicy": "OnFailure", "containers": [{"name": "main", "image": "jar:v1"}]},
        });
        let manifest = manifest.to_string();
        until(pod, || async { kubectl.run("apply -f -", &manifest) }).await;
        let (logs, has_ended) = (format!("logs {pod}"), |log: &str| log.contains("objects"));
        let log = kubectl.until(&logs, has_ended).await;
        let was_kept = pod == "first" || log.contains("earlier object unchanged true");
        assert!(was_kept && log.contains("intact true"), "{log}");
    }

    /// The index of the agent that owns the database.
    async fn owner(&self, server: &str) -> usize {
        let get = "get database bank.default -o jsonpath={.status.owner}";
        let kubectl = self.kubectl(server);
        usize::from(
            kubectl
                .until(get, |owner| owner.starts_with('w'))
                .await
                .contains("w2"),
        )
    }

    async fn query(&self, server: &str, sql: &str) -> Vec<Value> {
        let rows = until(sql, || async {
            let out = self.euston(server, &["db", "execute", "bank", sql]);
            let result = serde_json::from_slice::<Value>(&out.stdout).unwrap_or_default();
            let error = String::from_utf8_lossy(&out.stderr).into_owned();
            result["rows"].as_array().cloned().ok_or(error)
        });
        rows.await.iter().map(|row| row[0].clone()).collect()
    }

    async fn has_transfers(&self, server: &str, acknowledged: &BTreeSet<String>) {
        let ids = self.query(server, "SELECT id FROM transfers").await;
        let lost = acknowledged.iter().filter(|id| !ids.contains(&json!(id)));
        assert_eq!(lost.collect::<Vec<_>>(), Vec::<&String>::new());
        assert_eq!(
            self.query(server, "SELECT sum(balance) FROM accounts")
                .await,
            [10_000]
        );
        assert_eq!(self.query(server, "PRAGMA integrity_check").await, ["ok"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_transfer_is_lost_and_no_read_is_stale() {
    let site = Site::new();
    let s1 = site.server(1, None, &["--no-agent"]);
    let others = [2, 3].map(|number| site.server(number, Some(1), &["--no-agent"]));
    site.voters("s1", 3).await;
    let mut agents = vec![site.agent(1), site.agent(2)];
    site.deploy_bank();
    let jar = guest("wasmcloud-probe.wasm");
    site.ask("s1", &["image", "push", &jar, "jar:v1"]);
    site.pass_on_blob("s1", "w1", "first").await;
    for (key, ttl) in [("brief", "1s"), ("lasting", "1h")] {
        for command in [["ttl", ttl], ["put", key]] {
            let out = site.euston("s1", &[&["kv"], &command[..]].concat());
            assert!(out.status.success(), "{out:?}");
        }
    }

    let (clients, mut tasks) = (Arc::new(Clients::default()), JoinSet::new());
    for node in [0, 0, 1, 1] {
        let url = format!("http://{}:30080", site.address(101 + node as u8));
        tasks.spawn(clients.clone().run(node, url));
    }
    for node in 0..2 {
        clients.progress("transfers succeed", node).await;
    }

    let owner = site.owner("s1").await;
    signal(&agents[owner], Signal::STOP);
    clients
        .progress("the other node takes over from a paused owner", 1 - owner)
        .await;
    signal(&agents[owner], Signal::CONT);
    clients
        .progress("the former owner serves again", owner)
        .await;

    let backed_up = clients.acknowledged.lock().unwrap().clone();
    assert_eq!(site.back_up()["databases"], true);
    drop(s1);
    clients
        .progress("transfers continue without a server", owner)
        .await;

    // The status may not show the takeover yet.
    let owner = 1 - owner;
    agents[owner].kill();
    fs::remove_dir_all(site.data(&format!("w{}", owner + 1))).unwrap();
    clients
        .progress("the other node takes over from a lost owner", 1 - owner)
        .await;
    tasks.shutdown().await;
    assert_eq!(*clients.violations.lock().unwrap(), Vec::<String>::new());
    let acknowledged = clients.acknowledged.lock().unwrap().clone();
    site.has_transfers("s2", &acknowledged).await;
    let survivor = format!("w{}", 2 - owner);
    site.pass_on_blob("s2", &survivor, "after-losses").await;

    drop((others, agents));
    fs::remove_dir_all(site.data("s1")).unwrap();
    let flags = [
        "--restore-from",
        &site.backups(),
        "--restore-node-grace",
        "1s",
    ];
    let _restored = site.server(1, None, &flags);
    site.has_transfers("s1", &backed_up).await;
    site.pass_on_blob("s1", "s1", "restored").await;
    let has_key = |key| site.euston("s1", &["kv", "get", key]).status.success();
    assert_eq!(["brief", "lasting"].map(has_key), [false, true]);

    // A second server gets the data, and the first is left with a quorum when that is removed.
    fs::remove_dir_all(site.data("s2")).unwrap();
    let second = site.server(2, Some(1), &["--no-agent"]);
    site.voters("s1", 2).await;
    assert!(
        site.data("s2/data-log/store/files")
            .read_dir()
            .unwrap()
            .count()
            > 0
    );
    until("the second server is removed", || async {
        let out = site.euston("s1", &["member", "remove", "s2"]);
        let error = String::from_utf8_lossy(&out.stderr).into_owned();
        out.status.success().then_some(()).ok_or(error)
    })
    .await;
    drop(second);
    site.query("s1", "INSERT INTO notes (text) VALUES ('alone')")
        .await;
}
