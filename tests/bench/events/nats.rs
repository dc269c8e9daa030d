//! Three `nats-server` processes with a JetStream stream of three replicas that syncs every write, and a client.
//! See <https://docs.nats.io/reference/reference-protocols/nats-protocol>.
//!
//! They have neither TLS nor authentication. The stream is in files with `sync_interval: always`, and its durable push consumer
//! acknowledges explicitly.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use euston_tests::process::Process;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::producer::{DATA_BYTES, Producer, connect};
use crate::cluster::free_port;
use crate::servers::until;

const RESPONSE_MAX: Duration = Duration::from_secs(30);
/// The API does not respond while it has no leader.
const API_RESPONSE_MAX: Duration = Duration::from_secs(2);

/// Dropping it kills the processes.
pub(super) struct Nats {
    pub(super) processes: Vec<Process>,
    pub(super) addresses: Vec<SocketAddr>,
    /// Of the stream.
    pub(super) leader: SocketAddr,
}

impl Nats {
    pub(super) async fn start(program: &Path, dir: &Path) -> anyhow::Result<Self> {
        let address = |_| anyhow::Ok(SocketAddr::from(([127, 0, 0, 1], free_port()?)));
        let addresses = (0..3).map(address).collect::<anyhow::Result<Vec<_>>>()?;
        let peers = (0..3).map(address).collect::<anyhow::Result<Vec<_>>>()?;
        let routes = Vec::from_iter(peers.iter().map(|peer| format!("nats://{peer}")));
        let mut processes = Vec::new();
        for (number, (address, peer)) in addresses.iter().zip(&peers).enumerate() {
            let config = json!({
                "server_name": format!("n{number}"), "listen": address,
                "jetstream": {"store_dir": dir.join(number.to_string()), "sync_interval": "always"},
                "cluster": {"name": "bench", "listen": peer, "routes": routes},
            });
            let file = dir.join(format!("{number}.conf"));
            std::fs::write(&file, format!("{config:#}"))?;
            let mut command = Command::new(program);
            command.arg("--config").arg(&file);
            let log = file.with_extension("log");
            processes.push(Process::start(command, "nats-server", &log)?);
        }
        let stream =
            json!({"name": "bench", "subjects": ["events"], "storage": "file", "num_replicas": 3});
        let mut leader = None;
        until("a NATS stream with three current replicas", async || {
            processes.iter_mut().try_for_each(Process::still_runs)?;
            let info = async {
                api(addresses[0], "STREAM.CREATE.bench", &stream).await?;
                api(addresses[0], "STREAM.INFO.bench", &json!({})).await
            };
            let cluster = &info.await.unwrap_or_default()["cluster"];
            let replicas = cluster["replicas"].as_array().into_iter().flatten();
            let name = cluster["leader"].as_str().unwrap_or_default();
            leader = name.trim_start_matches('n').parse::<usize>().ok();
            Ok(leader.is_some() && replicas.filter(|one| one["current"] == true).count() == 2)
        })
        .await?;
        Ok(Self {
            processes,
            leader: addresses[leader.context("the stream has no leader")?],
            addresses,
        })
    }

    /// Acknowledges and counts new messages through a replicated durable consumer, until it is dropped.
    pub(super) async fn consume(&self, delivered: &AtomicU64) -> anyhow::Result<()> {
        let mut client = Client::connect(self.leader).await?;
        let config = json!({
            "durable_name": "sink", "deliver_subject": client.inbox, "deliver_policy": "new", "ack_policy": "explicit",
        });
        let consumer = json!({"stream_name": "bench", "config": config});
        api(self.leader, "CONSUMER.CREATE.bench.sink", &consumer).await?;
        loop {
            let (reply, _) = client.next().await?;
            let reply = reply.context("a message cannot be acknowledged")?;
            client.write(&format!("PUB {reply} 4\r\n+ACK\r\n")).await?;
            delivered.fetch_add(1, Ordering::Relaxed);
        }
    }
}

async fn api(address: SocketAddr, subject: &str, request: &Value) -> anyhow::Result<Value> {
    let mut client = Client::connect(address).await?;
    let (subject, request) = (format!("$JS.API.{subject}"), request.to_string());
    let response = timeout(API_RESPONSE_MAX, client.request(&subject, &request)).await??;
    let response: Value = serde_json::from_str(&response)?;
    ensure!(response["error"].is_null(), "{subject}: {response}");
    Ok(response)
}

pub(super) struct Client {
    stream: BufStream<TcpStream>,
    inbox: String,
}

impl Client {
    pub(super) async fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let inbox = format!("_INBOX.{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let greeting = format!("CONNECT {{\"verbose\":false}}\r\nSUB {inbox} 1\r\n");
        let stream = BufStream::new(connect(address).await?);
        let mut client = Self { stream, inbox };
        client.write(&greeting).await?;
        Ok(client)
    }

    async fn write(&mut self, text: &str) -> std::io::Result<()> {
        self.stream.write_all(text.as_bytes()).await?;
        self.stream.flush().await
    }

    async fn request(&mut self, subject: &str, body: &str) -> anyhow::Result<String> {
        let message = format!("PUB {subject} {} {}\r\n{body}\r\n", self.inbox, body.len());
        self.write(&message).await?;
        Ok(self.next().await?.1)
    }

    /// The reply subject and the payload of the next message.
    async fn next(&mut self) -> anyhow::Result<(Option<String>, String)> {
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            match Vec::from_iter(line.split_whitespace()).as_slice() {
                ["MSG", _subject, _subscription, reply @ .., length] => {
                    let mut payload = vec![0; length.parse::<usize>()? + 2];
                    self.stream.read_exact(&mut payload).await?;
                    let reply = reply.first().map(|reply| (*reply).to_owned());
                    return Ok((reply, String::from_utf8(payload)?));
                }
                ["PING"] => self.write("PONG\r\n").await?,
                ["INFO", ..] => {}
                _ => bail!("nats-server sent {line:?}"),
            }
        }
    }
}

impl Producer for Client {
    async fn publish(&mut self) -> anyhow::Result<()> {
        let data = "x".repeat(DATA_BYTES);
        let ack = timeout(RESPONSE_MAX, self.request("events", &data)).await;
        let ack = ack.context("a message was not acknowledged")??;
        ensure!(!ack.contains("\"error\""), "nats-server refused: {ack}");
        Ok(())
    }
}
