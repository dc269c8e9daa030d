//! The effect on other clients of thousands of watches, idle connections, and many concurrent large
//! lists. The load is limited in size and time, and ends with the measurement.
//!
//! It has 10,000 watches, 3,000 idle connections, and 16 clients that list 25 MB each. Use a server with `--no-agent`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use euston_tests::markdown::{table, thousands};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use h2::RecvStream;
use h2::client::SendRequest;
use hdrhistogram::Histogram;
use http::{Request, StatusCode};
use kube::client::ConfigExt;
use kube::config::Config;
use serde::Serialize;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use super::measure::{Bench, NAMESPACE, micros};

/// Watches over one connection: Go's clients send all they have over one, and the server takes 1,000.
const WATCHES_OF_ONE: usize = 900;
/// What may arrive over one connection before any of it is read: a change for each of its watches.
const WINDOW: u32 = 16 << 20;
/// Idle connections per address. The server allows one address half of its connections.
const SILENT_OF_ONE: usize = 1_500;
/// The number of probe requests, which measure the latency for other clients.
const LOOKS: usize = 200;
/// The numbers of large objects and of clients that list them all at once: as many informers as
/// overloaded kube-apiserver in KEP-3157.
const LARGE: usize = 50;
const LARGE_BYTES: usize = 500_000;
const LISTERS: usize = 16;
/// The time limit for one step of one connection.
const STEP_MAX: Duration = Duration::from_secs(60);

/// The server's memory and the probes' latency under one load.
#[derive(Serialize)]
pub struct Line {
    while_: String,
    /// Memory of the servers, in MiB; absent without `--pid`.
    rss_mib: Option<u64>,
    get_p50_millis: f64,
    get_p99_millis: f64,
    took_millis: u64,
}

/// The lines as a table for the docs.
pub fn report(lines: &[Line]) -> String {
    let millis = |millis: f64| format!("{millis:.1} ms");
    let rows = lines.iter().map(|line| {
        vec![
            line.while_.clone(),
            format!("{} ms", thousands(line.took_millis)),
            line.rss_mib
                .map(|mib| format!("{mib} MiB"))
                .unwrap_or_default(),
            millis(line.get_p50_millis),
            millis(line.get_p99_millis),
        ]
    });
    let head = [
        "while",
        "after",
        "memory of the servers",
        "others' GET p50",
        "p99",
    ];
    table(&head, &rows.collect::<Vec<_>>())
}

/// The target of the load.
pub struct Crowd<'b> {
    bench: &'b Bench,
    pids: &'b [u32],
    tls: TlsConnector,
    address: SocketAddr,
    host: String,
}

impl<'b> Crowd<'b> {
    pub fn new(bench: &'b Bench, config: &Config, pids: &'b [u32]) -> anyhow::Result<Self> {
        let mut tls = config.rustls_client_config()?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let url = &config.cluster_url;
        let host = url
            .host()
            .context("the kubeconfig names no host")?
            .to_owned();
        let ip: IpAddr = host.parse().context("a crowd visits servers by address")?;
        ensure!(
            ip.is_loopback(),
            "a crowd visits this machine alone, not {ip}"
        );
        Ok(Crowd {
            bench,
            pids,
            tls: TlsConnector::from(Arc::new(tls)),
            address: SocketAddr::new(ip, url.port_u16().unwrap_or(443)),
            host,
        })
    }

    /// Runs each load in turn.
    pub async fn visit(&self, watches: usize, silent: usize) -> anyhow::Result<Vec<Line>> {
        let mut lines = vec![self.look("nobody else is there", Instant::now()).await?];
        let begun = Instant::now();
        let mut open = self.watch(watches).await?;
        lines.push(
            self.look(&format!("{watches} watches are open"), begun)
                .await?,
        );
        let begun = Instant::now();
        let map = json!({ "metadata": { "name": "seen-by-all" } });
        self.bench.create(&map).await?;
        for watch in &mut open {
            let event = timeout(STEP_MAX, watch.data()).await;
            let event = event.context("a watch did not see the change")?;
            event.context("a watch ended")??;
        }
        lines.push(self.look("all of them have seen a change", begun).await?);
        let begun = Instant::now();
        let connections = self.say_nothing(silent).await?;
        let what = format!("{silent} connections say nothing");
        lines.push(self.look(&what, begun).await?);
        // The server closes idle connections, which ends the read.
        let ends = connections.into_iter().map(|mut connection| async move {
            let mut rest = Vec::new();
            let end = timeout(STEP_MAX, connection.read_to_end(&mut rest)).await;
            end.context("a silent connection was not ended").map(|_| ())
        });
        try_join_all(ends).await?;
        lines.push(self.look("the server has ended them", begun).await?);
        drop(open);
        lines.push(self.lists().await?);
        lines.push(self.look("all have gone", Instant::now()).await?);
        Ok(lines)
    }

    async fn look(&self, what: &str, begun: Instant) -> anyhow::Result<Line> {
        let took = begun.elapsed();
        eprintln!("bench-api: {what}");
        let mut times = Histogram::<u64>::new_with_max(60_000_000, 3)?;
        for _ in 0..LOOKS {
            let begun = Instant::now();
            self.bench.look().await?;
            times.saturating_record(micros(begun.elapsed()));
        }
        let mut rss = 0;
        for pid in self.pids {
            rss += resident_mib(*pid)?;
        }
        Ok(Line {
            while_: what.to_owned(),
            rss_mib: (!self.pids.is_empty()).then_some(rss),
            get_p50_millis: times.value_at_quantile(0.5) as f64 / 1000.0,
            get_p99_millis: times.value_at_quantile(0.99) as f64 / 1000.0,
            took_millis: micros(took) / 1000,
        })
    }

    /// Connects from a distinct source address, to stay below the limit per address.
    async fn connect(&self, from: u8) -> anyhow::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(Ipv4Addr::new(127, 0, 2, from).into(), 0))?;
        let connected = timeout(STEP_MAX, socket.connect(self.address)).await;
        connected
            .context("no connection in time")?
            .with_context(|| format!("cannot connect to {}", self.address))
    }

    async fn encrypted(&self, from: u8) -> anyhow::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(self.host.clone())?;
        let stream = self.connect(from).await?;
        let stream = timeout(STEP_MAX, self.tls.connect(name, stream)).await;
        Ok(stream.context("no TLS handshake in time")??)
    }

    async fn watch(&self, count: usize) -> anyhow::Result<Vec<RecvStream>> {
        let mut open = Vec::with_capacity(count);
        while open.len() < count {
            let (mut sender, connection) = h2::client::Builder::new()
                .initial_connection_window_size(WINDOW)
                .handshake(self.encrypted(1).await?)
                .await?;
            // Ends with its watches.
            tokio::spawn(connection);
            for _ in 0..WATCHES_OF_ONE.min(count - open.len()) {
                sender = sender.ready().await?;
                open.push(self.watch_one(&mut sender).await?);
            }
        }
        Ok(open)
    }

    async fn watch_one(&self, sender: &mut SendRequest<Bytes>) -> anyhow::Result<RecvStream> {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps?watch=true");
        let uri = format!("https://{}{path}", self.address);
        let request = Request::get(uri).body(())?;
        let (answer, _) = sender.send_request(request, true)?;
        let answer = timeout(STEP_MAX, answer).await;
        let answer = answer.context("no answer to a watch")??;
        if answer.status() != StatusCode::OK {
            bail!("a watch was answered {}", answer.status());
        }
        Ok(answer.into_body())
    }

    /// Opens idle connections, half of them without a TLS handshake.
    async fn say_nothing(
        &self,
        count: usize,
    ) -> anyhow::Result<Vec<Box<dyn AsyncRead + Unpin + Send>>> {
        let connections = futures::stream::iter(0..count).map(|index| async move {
            let from = 2 + u8::try_from(index / SILENT_OF_ONE)?;
            let connection: Box<dyn AsyncRead + Unpin + Send> = if index % 2 == 0 {
                Box::new(self.connect(from).await?)
            } else {
                Box::new(self.encrypted(from).await?)
            };
            Ok::<_, anyhow::Error>(connection)
        });
        connections.buffer_unordered(32).try_collect().await
    }

    /// Many clients list large objects at once.
    async fn lists(&self) -> anyhow::Result<Line> {
        let text = "x".repeat(LARGE_BYTES);
        for index in 0..LARGE {
            let map = json!({ "metadata": { "name": format!("large-{index}") }, "data": { "text": text } });
            self.bench.create(&map).await?;
        }
        let begun = Instant::now();
        let lists = (0..LISTERS).map(|by| self.bench.list_maps(by));
        let lists = try_join_all(lists);
        let what = format!(
            "{LISTERS} clients list {} MB each",
            LARGE * LARGE_BYTES / 1_000_000
        );
        let (sizes, line) = tokio::join!(lists, self.look(&what, begun));
        let whole = sizes?.iter().all(|size| *size > LARGE * LARGE_BYTES);
        ensure!(whole, "a list was cut off");
        Ok(Line {
            took_millis: micros(begun.elapsed()) / 1000,
            ..line?
        })
    }
}

/// The resident memory of a process.
fn resident_mib(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/status");
    let status = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    Ok(kib.with_context(|| format!("{path} has no VmRSS"))? / 1024)
}
