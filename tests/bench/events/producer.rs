//! Producers that each wait for an acknowledgement before the next event. Requests are written as plain bytes, so that the generator costs
//! the same for HTTP and NATS.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep_until, timeout};

use crate::counters::{Counters, Usage};
use crate::load::{self, Load};

/// The data of each event.
pub(super) const DATA_BYTES: usize = 1024;
const RESPONSE_MAX: Duration = Duration::from_secs(30);
const WARM_UP: Duration = Duration::from_secs(2);

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

pub(super) trait Producer {
    /// Returns when an event is acknowledged.
    async fn publish(&mut self) -> anyhow::Result<()>;
}

pub(super) async fn connect(address: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Posts CloudEvents in binary mode over HTTP/1.1.
pub(super) struct HttpProducer {
    stream: BufReader<Box<dyn Stream>>,
    /// The request line and further fields.
    head: String,
    data: String,
    /// Each event has another delay, from one hour to a day.
    pub(super) delays: bool,
}

impl HttpProducer {
    pub(super) fn new(stream: Box<dyn Stream>, target: &str, token: &str) -> Self {
        Self {
            stream: BufReader::new(stream),
            head: format!(
                "POST {target} HTTP/1.1\r\nhost: bench\r\nauthorization: Bearer {token}\r\nce-specversion: 1.0\r\n\
                 ce-source: /bench\r\ncontent-type: text/plain\r\ncontent-length: {DATA_BYTES}"
            ),
            data: "x".repeat(DATA_BYTES),
            delays: false,
        }
    }

    pub(super) async fn send(&mut self, type_: &str) -> anyhow::Result<()> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let (id, head, data) = (NEXT.fetch_add(1, Ordering::Relaxed), &self.head, &self.data);
        let delay = match self.delays {
            true => format!("\r\nce-eustondelay: {}", 3600 + id * 7919 % 82_800),
            false => String::new(),
        };
        let request = format!("{head}{delay}\r\nce-type: {type_}\r\nce-id: {id}\r\n\r\n{data}");
        let exchange = async {
            self.stream.write_all(request.as_bytes()).await?;
            self.stream.flush().await?;
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                let read = self.stream.read_line(&mut head).await?;
                ensure!(read > 0, "the connection was closed");
            }
            let length = (head.lines()).find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.context("a response has no length")?.parse()?];
            self.stream.read_exact(&mut body).await?;
            let body = String::from_utf8_lossy(&body);
            ensure!(head.starts_with("HTTP/1.1 202"), "{head}{body}");
            Ok(())
        };
        let response = timeout(RESPONSE_MAX, exchange).await;
        response.context("an event was not acknowledged")?
    }
}

impl Producer for HttpProducer {
    async fn publish(&mut self) -> anyhow::Result<()> {
        self.send("bench").await
    }
}

pub(super) struct Flood {
    pub(super) load: Load,
    pub(super) deliveries_per_second: f64,
    /// Per event, like the next.
    pub(super) cpu_micros: f64,
    pub(super) context_switches: f64,
}

/// Publishes for `seconds` after a warm-up. `pids` are the processes whose usage is counted.
#[allow(clippy::cast_precision_loss)] // far below 2^52
pub(super) async fn flood(
    producers: &mut [impl Producer],
    seconds: Duration,
    delivered: &AtomicU64,
    pids: &[u32],
) -> anyhow::Result<Flood> {
    let (begin, connections) = (Instant::now() + WARM_UP, producers.len());
    let end = begin + seconds;
    let runs = producers.iter_mut().map(|producer| async move {
        let mut micros = load::histogram()?;
        while Instant::now() < end {
            let sent = Instant::now();
            producer.publish().await?;
            if (begin..end).contains(&Instant::now()) {
                micros.saturating_record(u64::try_from(sent.elapsed().as_micros())?);
            }
        }
        anyhow::Ok(micros)
    });
    let counters = async {
        let read = || (load::cpu_seconds(), delivered.load(Ordering::Relaxed));
        let counters = || {
            pids.iter()
                .map(|pid| Counters::read(*pid))
                .collect::<anyhow::Result<Vec<_>>>()
        };
        sleep_until(begin.into()).await;
        let (first, before) = (counters()?, read());
        sleep_until(end.into()).await;
        let (after, last) = (read(), counters()?);
        let usages = last
            .iter()
            .zip(&first)
            .map(|(last, first)| last.since(first));
        Ok((
            after.0 - before.0,
            after.1 - before.1,
            Vec::from_iter(usages),
        ))
    };
    let (runs, (cpu, delivered, usages)) = futures::try_join!(try_join_all(runs), counters)?;
    let mut micros = load::histogram()?;
    for run in runs {
        micros.add(run)?;
    }
    let seconds = seconds.as_secs_f64();
    let load = Load {
        path: "/",
        connections,
        requests: micros.len(),
        failures: 0,
        requests_per_second: micros.len() as f64 / seconds,
        p50_micros: micros.value_at_quantile(0.5),
        p99_micros: micros.value_at_quantile(0.99),
        generator_cpu_percent: 100.0 * cpu / seconds,
    };
    let per_event =
        |of: fn(&Usage) -> u64| usages.iter().map(of).sum::<u64>() as f64 / micros.len() as f64;
    Ok(Flood {
        load,
        deliveries_per_second: delivered as f64 / seconds,
        cpu_micros: per_event(|usage| usage.cpu_micros),
        context_switches: per_event(|usage| usage.context_switches),
    })
}
