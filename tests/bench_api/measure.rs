//! The measurements. Requests and responses are handled as bytes, to keep the client's share of the
//! cost small.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use euston_tests::markdown::{table, thousands};
use futures::{StreamExt, TryStreamExt};
use hdrhistogram::Histogram;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use kube::config::Config;
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;

pub const NAMESPACE: &str = "bench-api";
/// One request; a busy server answers much sooner.
const CALL_MAX: Duration = Duration::from_secs(60);
/// After this time a measurement starts no new request and reports how far it got, so that the run
/// ends within minutes on any machine.
const MEASURE_MAX: Duration = Duration::from_secs(10);
/// The time limit for the final deletion of the namespace.
const CLEAN_UP_MAX: Duration = Duration::from_secs(60);
/// Clients, each with connections of its own, as many users have.
const CLIENTS: usize = 8;
/// Ticks of CPU time in a second, as Linux counts them in /proc.
const TICKS_PER_SECOND: u32 = 100;
/// Longest time that the histograms tell apart, in microseconds.
const MICROS_MAX: u64 = 120_000_000;

/// One line of the report.
#[derive(Serialize)]
pub struct Row {
    name: String,
    done: u64,
    per_second: f64,
    p50_millis: f64,
    p99_millis: f64,
    /// The servers' CPU time per request; absent without `--pid`.
    cpu_micros: Option<f64>,
    /// The size of one response.
    bytes: u64,
}

/// The rows as a table for the docs.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // only for display
pub fn report(rows: &[Row]) -> String {
    let whole = |number: f64| thousands(number.round() as u64);
    let millis = |millis: f64| format!("{millis:.1} ms");
    let with_cpu = rows.iter().any(|row| row.cpu_micros.is_some());
    let mut head = vec!["", "done", "per second", "p50", "p99", "bytes of an answer"];
    if with_cpu {
        head.push("CPU of the servers for one");
    }
    let rows = rows.iter().map(|row| {
        let mut cells = vec![
            row.name.clone(),
            thousands(row.done),
            whole(row.per_second),
            millis(row.p50_millis),
            millis(row.p99_millis),
            thousands(row.bytes),
        ];
        cells.extend(row.cpu_micros.map(|micros| format!("{} us", whole(micros))));
        cells
    });
    table(&head, &rows.collect::<Vec<_>>())
}

/// A connected benchmark.
pub struct Bench {
    clients: Vec<Client>,
    config: Config,
    pids: Vec<u32>,
    at_once: usize,
}

/// A measurement under way.
struct Watched {
    name: String,
    begun: Instant,
    cpu: Option<Duration>,
    times: Histogram<u64>,
    bytes: u64,
}

impl Watched {
    fn took(&mut self, time: Duration, bytes: usize) {
        self.times.saturating_record(micros(time));
        self.bytes += bytes as u64;
    }

    /// Whether there is time for more.
    fn goes_on(&self) -> bool {
        self.begun.elapsed() < MEASURE_MAX
    }
}

impl Bench {
    /// Clients of each of the servers in turn; at least one is given.
    pub async fn start(servers: &[Config], pids: Vec<u32>, at_once: usize) -> anyhow::Result<Self> {
        let some = servers.iter().cycle().take(CLIENTS.max(servers.len()));
        let clients = some.map(|config| Client::try_from(config.clone()));
        let bench = Bench {
            clients: clients
                .collect::<Result<_, _>>()
                .context("cannot make a client")?,
            config: servers.first().context("no server is given")?.clone(),
            pids,
            at_once,
        };
        let namespace = json!({ "metadata": { "name": NAMESPACE } }).to_string();
        bench
            .call(0, "POST", "/api/v1/namespaces", namespace)
            .await
            .with_context(|| format!("the namespace {NAMESPACE} has to be new"))?;
        Ok(bench)
    }

    /// Deletes all that was made, and waits until it has gone.
    pub async fn clean_up(&self) -> anyhow::Result<()> {
        eprintln!("bench-api: the namespace {NAMESPACE} is being deleted");
        let path = format!("/api/v1/namespaces/{NAMESPACE}");
        self.call(0, "DELETE", &path, String::new()).await?;
        let gone = async {
            loop {
                let request = Request::get(&path).body(Body::empty())?;
                if self.send(0, request).await?.0 == StatusCode::NOT_FOUND {
                    return Ok::<_, anyhow::Error>(());
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let gone = timeout(CLEAN_UP_MAX, gone).await;
        gone.with_context(|| {
            format!("the namespace {NAMESPACE} is still there after {CLEAN_UP_MAX:?}; it goes on being deleted")
        })?
    }

    /// A small, typical request.
    pub async fn look(&self) -> anyhow::Result<()> {
        let path = format!("/api/v1/namespaces/{NAMESPACE}");
        self.call(0, "GET", &path, String::new()).await?;
        Ok(())
    }

    /// Creates a ConfigMap.
    pub async fn create(&self, map: &serde_json::Value) -> anyhow::Result<()> {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
        self.call(0, "POST", &path, map.to_string()).await?;
        Ok(())
    }

    /// Lists the ConfigMaps through the client `by`, and returns the response's length.
    pub async fn list_maps(&self, by: usize) -> anyhow::Result<usize> {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
        self.call(by, "GET", &path, String::new()).await
    }

    /// Sends one request, reads the response, and returns its length.
    async fn call(
        &self,
        by: usize,
        method: &str,
        path: &str,
        body: String,
    ) -> anyhow::Result<usize> {
        let content_type = match method {
            "PATCH" => "application/strategic-merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", content_type)
            .header("accept", "application/json")
            .body(Body::from(body.into_bytes()))?;
        let (status, bytes) = self.send(by, request).await?;
        if !status.is_success() {
            bail!(
                "{method} {path}: {status}: {}",
                String::from_utf8_lossy(&bytes)
            );
        }
        Ok(bytes.len())
    }

    async fn send(&self, by: usize, request: Request<Body>) -> anyhow::Result<(StatusCode, Bytes)> {
        let what = format!("{} {}", request.method(), request.uri());
        let client = &self.clients[by % self.clients.len()];
        let work = async {
            let answer = client.send(request).await?;
            let status = answer.status();
            let bytes = answer.into_body().collect_bytes().await?;
            Ok::<_, kube::Error>((status, bytes))
        };
        let done = timeout(CALL_MAX, work).await;
        done.with_context(|| format!("{what}: no answer within {CALL_MAX:?}"))?
            .with_context(|| what)
    }

    /// Reads and discards a large response in chunks, and returns its length.
    async fn read_through(&self, path: &str, accept: &str) -> anyhow::Result<usize> {
        let request = Request::get(path).header("accept", accept);
        let request = request.body(Body::empty())?;
        let work = async {
            let answer = self.clients[0].send(request).await?;
            if answer.status() != StatusCode::OK {
                bail!("{}", answer.status());
            }
            let (mut body, mut length) = (answer.into_body(), 0);
            while let Some(frame) = body.frame().await {
                length += frame?.data_ref().map_or(0, Bytes::len);
            }
            Ok::<_, anyhow::Error>(length)
        };
        let read = timeout(CALL_MAX, work).await;
        read.with_context(|| format!("GET {path}: no answer within {CALL_MAX:?}"))?
            .with_context(|| format!("GET {path}"))
    }

    /// CPU time that the servers have used so far.
    fn cpu(&self) -> anyhow::Result<Option<Duration>> {
        let mut ticks = 0;
        for pid in &self.pids {
            let path = format!("/proc/{pid}/stat");
            let stat = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
            ticks += cpu_ticks(&stat).with_context(|| format!("{path} has no CPU times"))?;
        }
        let used = Duration::from_secs(ticks) / TICKS_PER_SECOND;
        Ok((!self.pids.is_empty()).then_some(used))
    }

    fn watch_out(&self, name: impl Into<String>) -> anyhow::Result<Watched> {
        let name = name.into();
        eprintln!("bench-api: {name}");
        Ok(Watched {
            name,
            begun: Instant::now(),
            cpu: self.cpu()?,
            times: Histogram::new_with_max(MICROS_MAX, 3)?,
            bytes: 0,
        })
    }

    #[allow(clippy::cast_precision_loss)] // only for display
    fn row(&self, measured: Watched) -> anyhow::Result<Row> {
        let took = measured.begun.elapsed();
        let (times, done) = (&measured.times, measured.times.len());
        let used = self.cpu()?.zip(measured.cpu);
        let used = used.map(|(after, before)| after.saturating_sub(before).as_secs_f64() * 1e6);
        Ok(Row {
            name: measured.name,
            done,
            per_second: done as f64 / took.as_secs_f64(),
            p50_millis: times.value_at_quantile(0.5) as f64 / 1000.0,
            p99_millis: times.value_at_quantile(0.99) as f64 / 1000.0,
            cpu_micros: used.map(|used| used / done.max(1) as f64),
            bytes: measured.bytes / done.max(1),
        })
    }

    /// Runs `work` concurrently for 0 to `count`, until the time limit, and reports the latencies.
    async fn each<F>(&self, name: &str, count: u32, work: impl Fn(u32) -> F) -> anyhow::Result<Row>
    where
        F: Future<Output = anyhow::Result<usize>>,
    {
        let mut watched = self.watch_out(name)?;
        let begun = watched.begun;
        let in_time = (0..count).take_while(|_| begun.elapsed() < MEASURE_MAX);
        let mut done = futures::stream::iter(in_time)
            .map(|index| {
                let work = work(index);
                async move {
                    let begun = Instant::now();
                    let bytes = work.await?;
                    Ok::<_, anyhow::Error>((begun.elapsed(), bytes))
                }
            })
            .buffer_unordered(self.at_once);
        while let Some((took, length)) = done.try_next().await? {
            watched.took(took, length);
        }
        self.row(watched)
    }

    /// The life cycle of pods: create, read, update, list, bind, report as running, delete.
    pub async fn pods(&self, count: u32, lists: u32) -> anyhow::Result<Vec<Row>> {
        let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
        let call = |index: u32, method: &'static str, below: &str, body: String| {
            let path = format!("{pods}/pod-{index}{below}");
            async move { self.call(index as usize, method, &path, body).await }
        };
        let create = |index: u32| {
            let path = pods.clone();
            async move { self.call(index as usize, "POST", &path, pod(index)).await }
        };
        let note = |index: u32| {
            json!({ "metadata": { "annotations": { "note": index.to_string() } } }).to_string()
        };
        let created = self.each("create a pod", count, create).await?;
        // The first ones, without a gap.
        let count = u32::try_from(created.done)?;
        let mut rows = vec![created];
        let get = |index| call(index, "GET", "", String::new());
        rows.push(self.each("get a pod", count, get).await?);
        let patch = |index| call(index, "PATCH", "", note(index));
        rows.push(self.each("patch a pod", count, patch).await?);
        rows.extend(self.lists(count, lists).await?);
        let bind = |index| call(index, "POST", "/binding", binding(index));
        rows.push(self.each("bind a pod to a node", count, bind).await?);
        let bound = u32::try_from(rows.last().map_or(0, |row| row.done))?;
        let report = |index| call(index, "PATCH", "/status", running());
        rows.push(self.each("report a pod running", bound, report).await?);
        // No node exists to terminate them gracefully.
        let delete = |index| call(index, "DELETE", "?gracePeriodSeconds=0", String::new());
        rows.push(self.each("delete a pod", count, delete).await?);
        Ok(rows)
    }

    /// Lists all pods, one list after the other.
    async fn lists(&self, count: u32, times: u32) -> anyhow::Result<Vec<Row>> {
        const JSON: &str = "application/json";
        const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
        const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
        const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
        let all = thousands(count.into());
        let mut rows = Vec::new();
        for (name, accept, query) in [
            (format!("list {all} pods"), JSON, ""),
            (
                "the same, whatever the server has at hand".to_owned(),
                JSON,
                "?resourceVersion=0",
            ),
            ("a page of 500".to_owned(), JSON, "?limit=500"),
            (format!("the metadata of {all}"), METADATA, ""),
            (format!("{all} as kubectl's table"), TABLE, ""),
            (format!("{all} in protobuf"), PROTOBUF, ""),
        ] {
            let path = format!("/api/v1/namespaces/{NAMESPACE}/pods{query}");
            let mut watched = self.watch_out(name)?;
            for _ in 0..times {
                let begun = Instant::now();
                let length = self.read_through(&path, accept).await?;
                watched.took(begun.elapsed(), length);
                if !watched.goes_on() {
                    break;
                }
            }
            rows.push(self.row(watched)?);
        }
        Ok(rows)
    }

    /// How long it takes from before a definition is sent until objects of the new kind can be listed.
    pub async fn new_kinds(&self, count: u32) -> anyhow::Result<Row> {
        const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let mut watched = self.watch_out("a new kind is served")?;
        for index in 0..count {
            let plural = format!("benches{index}");
            let list = format!("/apis/example.com/v1/{plural}");
            let definition = definition(&plural, index).to_string();
            let begun = Instant::now();
            self.call(0, "POST", DEFINITIONS, definition).await?;
            loop {
                let request = Request::get(&list).body(Body::empty())?;
                let (status, answer) = self.send(0, request).await?;
                if status == StatusCode::OK {
                    break;
                }
                if status != StatusCode::NOT_FOUND || begun.elapsed() > CALL_MAX {
                    bail!("GET {list}: {status}: {}", String::from_utf8_lossy(&answer));
                }
            }
            watched.took(begun.elapsed(), 0);
            let path = format!("{DEFINITIONS}/{plural}.example.com");
            self.call(0, "DELETE", &path, String::new()).await?;
            if !watched.goes_on() {
                break;
            }
        }
        self.row(watched)
    }

    /// How long changes take to reach every watcher: from before the write is sent.
    pub async fn fan_out(&self, watchers: u32, changes: u32) -> anyhow::Result<Row> {
        let maps = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
        let client = Client::try_from(self.config.clone()).context("cannot make a client")?;
        let open = |_| {
            let (client, path) = (
                client.clone(),
                format!("{maps}?watch=true&labelSelector=bench"),
            );
            async move {
                let request = Request::get(path).body(Body::empty())?;
                let answer = timeout(CALL_MAX, client.send(request)).await??;
                if answer.status() != StatusCode::OK {
                    bail!("a watch was refused: {}", answer.status());
                }
                Ok(answer.into_body())
            }
        };
        let opened = futures::stream::iter(0..watchers)
            .map(open)
            .buffer_unordered(64);
        let bodies: Vec<Body> = opened.try_collect().await?;
        let (seen, mut times) = tokio::sync::mpsc::channel(4096);
        let readers: Vec<_> = bodies
            .into_iter()
            .map(|mut body| {
                let seen = seen.clone();
                tokio::spawn(async move {
                    while let Some(Ok(frame)) = body.frame().await {
                        let data = frame.into_data().unwrap_or_default();
                        for _ in data.iter().filter(|byte| **byte == b'\n') {
                            if seen.send(Instant::now()).await.is_err() {
                                return;
                            }
                        }
                    }
                })
            })
            .collect();
        let name = format!(
            "an event for one of {} watchers",
            thousands(watchers.into())
        );
        let mut watched = self.watch_out(name)?;
        for index in 0..changes {
            let begun = Instant::now();
            let map = json!({ "metadata": { "name": format!("c{index}"), "labels": { "bench": "yes" } } });
            self.call(0, "POST", &maps, map.to_string()).await?;
            for _ in 0..watchers {
                let at = timeout(CALL_MAX, times.recv()).await;
                let at = at
                    .context("a watcher did not see a change")?
                    .context("the watches ended")?;
                watched.took(at.saturating_duration_since(begun), 0);
            }
            if !watched.goes_on() {
                break;
            }
        }
        let row = self.row(watched);
        readers.iter().for_each(tokio::task::JoinHandle::abort);
        row
    }
}

fn definition(plural: &str, index: u32) -> serde_json::Value {
    let schema = json!({ "type": "object", "properties": {
        "spec": { "type": "object", "properties": { "size": { "type": "integer" } } },
    }});
    json!({
        "metadata": { "name": format!("{plural}.example.com") },
        "spec": {
            "group": "example.com", "scope": "Cluster",
            "names": { "plural": plural, "kind": format!("Bench{index}") },
            "versions": [{
                "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema },
            }],
        },
    })
}

/// A pod like those of a Deployment, which no scheduler handles.
pub fn pod(index: u32) -> String {
    json!({
        "metadata": {
            "name": format!("pod-{index}"),
            "labels": { "app": "bench", "pod-template-hash": "12345" },
        },
        "spec": {
            "schedulerName": "nobody",
            "containers": [{
                "name": "main", "image": "hello:v1", "ports": [{ "containerPort": 80 }],
                "env": [{ "name": "NAME", "value": "bench" }],
                "resources": { "requests": { "cpu": "10m", "memory": "16Mi" } },
            }],
        },
    })
    .to_string()
}

/// A binding as a scheduler sends it. The node does not exist; the controllers would notice that
/// after 40 s.
fn binding(index: u32) -> String {
    json!({
        "metadata": { "name": format!("pod-{index}") },
        "target": { "apiVersion": "v1", "kind": "Node", "name": "bench-api" },
    })
    .to_string()
}

/// A status update as a node sends it.
fn running() -> String {
    let now = "2026-01-01T00:00:00Z";
    let conditions = ["Initialized", "Ready", "ContainersReady", "PodScheduled"];
    let conditions =
        conditions.map(|name| json!({ "type": name, "status": "True", "lastTransitionTime": now }));
    json!({ "status": {
        "phase": "Running", "startTime": now, "conditions": conditions,
        "hostIP": "127.0.0.1", "podIP": "10.0.0.1", "podIPs": [{ "ip": "10.0.0.1" }],
        "containerStatuses": [{
            "name": "main", "image": "hello:v1", "imageID": "sha256:0", "containerID": "wasm://0",
            "ready": true, "started": true, "restartCount": 0,
            "state": { "running": { "startedAt": now } },
        }],
    }})
    .to_string()
}

pub fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// User and system time in /proc/PID/stat. The name before them may hold anything, but no `)`
/// comes after its own.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::cpu_ticks;

    #[test]
    fn cpu_time_is_read_behind_the_name() {
        let stat = "7 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 30 12 13 14";
        assert_eq!(cpu_ticks(stat), Some(42));
        assert_eq!(cpu_ticks("7 (a) S 1"), None);
        assert_eq!(cpu_ticks(""), None);
    }
}
