//! The greedy namespace and its clients.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::{RAMP, SQL, pod, remote, serve, with_database};
use crate::cluster::{Setting, push};
use crate::rows::{Figure, Rows};
use crate::servers::Servers;
use crate::tenant::Tenant;

const SECRETS: usize = 1_100;
/// Images that the node has never seen, and that it pulls and compiles during the measurement.
const IMAGES: usize = 12;
const EVENTING: &str = "/apis/eventing.knative.dev/v1/namespaces/greedy";
const SEND: &str =
    "POST /send?to=http://broker-ingress.knative-eventing.svc.cluster.local/greedy/default";
const QUERY: &str = "default\nWITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000000) SELECT count(*) FROM n";
/// A client's pause between requests, which is also the `Retry-After` of a 503.
const PAUSE: Duration = Duration::from_secs(1);

/// Opens a file 1,000 times, and then rewrites and syncs 4 MiB of it forever.
const WRITER: &str = r#"(module
    (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_pwrite" (func $write (param i32 i32 i32 i64 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_sync" (func $sync (param i32) (result i32)))
    (memory (export "memory") 2) (data (i32.const 0) "file") (data (i32.const 16) "\00\00\01\00\00\00\01\00")
    (func (export "_start") (local $n i64)
        (loop
            (if (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 4) (i32.const 1)
                (i64.const 64) (i64.const 64) (i32.const 0) (i32.const 8)) (then unreachable))
            (br_if 0 (i64.lt_u (local.tee $n (i64.add (local.get $n) (i64.const 1))) (i64.const 1000))))
        (loop
            (local.set $n (i64.and (i64.add (local.get $n) (i64.const 65536)) (i64.const 0x3f0000)))
            (drop (call $write (i32.load (i32.const 8)) (i32.const 16) (i32.const 1) (local.get $n) (i32.const 24)))
            (if (i64.eqz (local.get $n)) (then (drop (call $sync (i32.load (i32.const 8))))))
            (br 0))))"#;

/// Clients that repeat one request.
struct Clients {
    name: &'static str,
    count: u32,
    address: SocketAddr,
    request: String,
    served: Cell<u32>,
    refused: Cell<u32>,
}

pub(super) struct Flood(Vec<Clients>);

impl Flood {
    pub(super) async fn prepare(
        at: &Setting<'_>,
        servers: &Servers,
        greedy: &Tenant<'_>,
    ) -> anyhow::Result<Self> {
        let cpu = serve(greedy, pod("cpu", "hello"), 50, "/").await?;
        let slots = serve(greedy, pod("slots", "hello"), 20, "/").await?;
        let streams = serve(greedy, pod("streams", "streams"), 1, "/").await?;
        let tally = serve(greedy, pod("tally", "tally"), 2, "/").await?;
        let sql = serve(greedy, with_database(pod("sql", SQL)), 2, "/balance").await?;
        let relay = serve(greedy, pod("relay", "relay"), 1, "/healthz").await?;
        let subscriber = json!({"uri": "http://slots.greedy.svc.cluster.local/slow?ms=5000"});
        for (resource, kind, spec) in [
            ("brokers", "Broker", json!({})),
            (
                "triggers",
                "Trigger",
                json!({"broker": "default", "subscriber": subscriber}),
            ),
        ] {
            let object = json!({"apiVersion": "eventing.knative.dev/v1", "kind": kind, "metadata": {"name": "default"}, "spec": spec});
            greedy
                .post(&format!("{EVENTING}/{resource}"), object)
                .await?;
        }
        push_images(at, servers).await?;
        mount_secrets(greedy).await?;
        greedy.serve(pod("writer", "writer"), 8).await?;
        let all = [
            ("CPU", 300, cpu, request("GET /work?n=20000000", "")),
            ("slots", 4_200, slots, request("GET /slow?ms=20000", "")),
            (
                "streams",
                2_500,
                remote(streams),
                request("GET /events?n=100&ms=10000", ""),
            ),
            ("idle connections", 4_000, streams, String::new()),
            ("key-value", 200, tally, request("GET /bake?times=20", "")),
            ("database", 100, sql, request("POST /sqlite", QUERY)),
            ("events", 200, relay, request(SEND, "data")),
        ];
        let all = all.map(|(name, count, address, request)| Clients {
            name,
            count,
            address,
            request,
            served: Cell::new(0),
            refused: Cell::new(0),
        });
        Ok(Self(all.into()))
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        join_all(
            self.0
                .iter()
                .flat_map(|kind| (0..kind.count).map(|number| kind.repeat(number))),
        )
        .await;
    }

    pub(super) fn report(&self, rows: &mut Rows) {
        for kind in &self.0 {
            for (count, unit) in [
                (&kind.served, "served"),
                (&kind.refused, "refused or failed"),
            ] {
                rows.push(
                    &format!("flood: {}", kind.name),
                    Figure::Amount {
                        value: count.get().into(),
                        unit,
                    },
                );
            }
        }
    }
}

impl Clients {
    async fn repeat(&self, number: u32) {
        sleep(RAMP * number / self.count).await;
        loop {
            if self.exchange().await.is_err() {
                self.refused.set(self.refused.get() + 1);
            }
            sleep(PAUSE).await;
        }
    }

    async fn exchange(&self) -> anyhow::Result<()> {
        let (mut stream, mut buffer) = (TcpStream::connect(self.address).await?, [0; 512]);
        stream.write_all(self.request.as_bytes()).await?;
        stream.read_exact(&mut buffer[..12]).await?;
        anyhow::ensure!(buffer.starts_with(b"HTTP/1.1 2"), "refused");
        self.served.set(self.served.get() + 1);
        while stream.read(&mut buffer).await? > 0 {}
        Ok(())
    }
}

/// Every request is also a valid CloudEvent.
fn request(line: &str, body: &str) -> String {
    let event = "ce-specversion: 1.0\r\nce-id: 1\r\nce-source: bench\r\nce-type: bench";
    format!(
        "{line} HTTP/1.1\r\nhost: bench\r\nconnection: close\r\n{event}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

async fn push_images(at: &Setting<'_>, servers: &Servers) -> anyhow::Result<()> {
    let hello = std::fs::read(at.example("hello")?)?;
    // A custom section gives each copy its own digest.
    let copies = (0..IMAGES).map(|n| {
        (
            format!("new-{n}"),
            [&hello[..], &[0, 3, 1, b'n', n as u8]].concat(),
        )
    });
    for (name, wasm) in copies.chain([("writer".to_owned(), wat::parse_str(WRITER)?)]) {
        let file = at.scratch.join(format!("{name}.wasm"));
        std::fs::write(&file, wasm)?;
        push(
            at,
            &servers.data.join("s0/kubeconfig"),
            &file,
            &format!("{name}:bench"),
        )
        .await?;
    }
    Ok(())
}

pub(super) async fn start_images(greedy: &Tenant<'_>) -> anyhow::Result<()> {
    for n in 0..IMAGES {
        greedy
            .create("pods", pod("new", &format!("new-{n}")))
            .await?;
    }
    Ok(())
}

async fn mount_secrets(greedy: &Tenant<'_>) -> anyhow::Result<()> {
    let names: Vec<_> = (0..SECRETS).map(|n| format!("secret-{n}")).collect();
    let creates = stream::iter(&names).map(|name| {
        greedy.create(
            "secrets",
            json!({"metadata": {"name": name}, "stringData": {name: "value"}}),
        )
    });
    creates
        .buffer_unordered(16)
        .map_ok(drop)
        .try_collect::<()>()
        .await?;
    for names in names.chunks(50) {
        let sources: Vec<_> = names
            .iter()
            .map(|name| json!({"secret": {"name": name}}))
            .collect();
        let mut pod = pod("secrets", "hello");
        pod["spec"]["volumes"] = json!([{"name": "all", "projected": {"sources": sources}}]);
        pod["spec"]["containers"][0]["volumeMounts"] =
            json!([{"name": "all", "mountPath": "/secrets"}]);
        greedy.create("pods", pod).await?;
    }
    Ok(())
}
