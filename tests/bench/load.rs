//! A load generator: a fixed number of keep-alive connections, one request at a time on each.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use futures::future::try_join_all;
use hdrhistogram::Histogram;
use http::{Method, Request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, timeout};

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// A request that takes longer is a failure, and its connection is given up.
pub(crate) const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Not measured: the server's caches and pools fill, all connections open.
pub(crate) const WARM_UP: Duration = Duration::from_secs(1);
/// Connections that one slot opens before its server is taken to be broken.
const RECONNECTS_MAX: u32 = 100;
/// The guest answers with one line, or a megabyte.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Paths where the guest reads what it is sent, and how much that is.
const READERS: [&str; 2] = ["/upload", "/echo"];
const SENT_BYTES: usize = 1_000_000;
/// The path where the guest `fileserver` returns a request header, and the header that is sent to it.
pub(crate) const HEADER_PATH: &str = "/?header=x-echo";
pub(crate) const HEADER: (&str, &str) = ("x-echo", "200");

/// The path where the guest `spin-bank` inserts a row. It takes POST.
pub(crate) const INSERT_PATH: &str = "/note";

/// The result for one number of connections.
#[derive(Clone, Serialize)]
pub(crate) struct Load {
    pub(crate) path: &'static str,
    pub(crate) connections: usize,
    pub(crate) requests: u64,
    /// Other statuses than 200, timeouts, broken connections; not among `requests`.
    pub(crate) failures: u64,
    pub(crate) requests_per_second: f64,
    pub(crate) p50_micros: u64,
    pub(crate) p99_micros: u64,
    /// In percent of one core. Near 100, the generator limits the results.
    pub(crate) generator_cpu_percent: f64,
}

/// Requests `path` repeatedly for `seconds`, after a warm-up: right after each response, or once
/// per `pace`.
pub(crate) async fn run(
    address: SocketAddr,
    path: &'static str,
    connections: usize,
    seconds: Duration,
    pace: Option<Duration>,
) -> anyhow::Result<Load> {
    run_after(WARM_UP, address, path, connections, seconds, pace).await
}

/// The same with another warm-up.
pub(crate) async fn run_after(
    warm_up: Duration,
    address: SocketAddr,
    path: &'static str,
    connections: usize,
    seconds: Duration,
    pace: Option<Duration>,
) -> anyhow::Result<Load> {
    let begin = Instant::now() + warm_up;
    let end = begin + seconds;
    let cpu = async {
        tokio::time::sleep_until(begin.into()).await;
        let before = cpu_seconds();
        tokio::time::sleep_until(end.into()).await;
        Ok(cpu_seconds() - before)
    };
    let slots =
        (0..connections).map(|_| Slot::new(address, path).map(|slot| slot.run(begin, end, pace)));
    let slots: Vec<_> = slots.collect::<anyhow::Result<_>>()?;
    let (finished, cpu) = futures::try_join!(try_join_all(slots), cpu)?;

    let mut latency = histogram()?;
    let mut failures = 0;
    for slot in finished {
        latency.add(&slot.latency)?;
        failures += slot.failures;
    }
    let requests = latency.len();
    if requests == 0 {
        bail!("no request to http://{address}{path} succeeded in {seconds:?}, {failures} failed");
    }
    Ok(Load {
        path,
        connections,
        requests,
        failures,
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        requests_per_second: requests as f64 / seconds.as_secs_f64(),
        p50_micros: latency.value_at_quantile(0.5),
        p99_micros: latency.value_at_quantile(0.99),
        generator_cpu_percent: 100.0 * cpu / seconds.as_secs_f64(),
    })
}

/// One request on a connection of its own.
pub(crate) async fn get_once(address: SocketAddr, path: &str) -> anyhow::Result<Bytes> {
    let mut connection = Connection::open(address).await?;
    connection.get(&address.to_string(), path).await
}

/// How long single requests took.
#[derive(Serialize)]
pub(crate) struct Latency {
    pub(crate) requests: u64,
    pub(crate) failures: u64,
    pub(crate) p50_micros: u64,
    pub(crate) p99_micros: u64,
    pub(crate) max_micros: u64,
}

impl Latency {
    pub(crate) fn of(micros: &Histogram<u64>, failures: u64) -> Self {
        Self {
            requests: micros.len(),
            failures,
            p50_micros: micros.value_at_quantile(0.5),
            p99_micros: micros.value_at_quantile(0.99),
            max_micros: micros.max(),
        }
    }
}

/// One connection, or its successor when it breaks.
struct Slot {
    address: SocketAddr,
    path: &'static str,
    body: Bytes,
    latency: Histogram<u64>,
    failures: u64,
}

impl Slot {
    fn new(address: SocketAddr, path: &'static str) -> anyhow::Result<Self> {
        let bytes = if READERS.contains(&path) {
            SENT_BYTES
        } else {
            0
        };
        Ok(Self {
            address,
            path,
            body: vec![b'x'; bytes].into(),
            latency: histogram()?,
            failures: 0,
        })
    }

    async fn run(
        mut self,
        begin: Instant,
        end: Instant,
        pace: Option<Duration>,
    ) -> anyhow::Result<Self> {
        let host = self.address.to_string();
        let mut connection = Connection::open(self.address).await?;
        let mut reconnects = 0;
        let mut ticks = pace.map(|pace| {
            let mut ticks = tokio::time::interval(pace);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            ticks
        });
        loop {
            if let Some(ticks) = &mut ticks {
                ticks.tick().await;
            }
            let sent = Instant::now();
            if sent >= end {
                return Ok(self);
            }
            if connection.is_closing {
                connection = Connection::open(self.address).await?;
            }
            let got = connection.send(&host, self.path, self.body.clone()).await;
            let done = Instant::now();
            // A request that overlaps the warm-up or the end is not counted.
            let counts = sent >= begin && done <= end;
            match got {
                Ok(_) if counts => {
                    let micros = u64::try_from((done - sent).as_micros()).unwrap_or(u64::MAX);
                    self.latency.saturating_record(micros);
                }
                Ok(_) => {}
                Err(error) => {
                    self.failures += u64::from(counts);
                    reconnects += 1;
                    if reconnects > RECONNECTS_MAX {
                        return Err(error.context(format!(
                            "gave up after {RECONNECTS_MAX} failures on one connection"
                        )));
                    }
                    connection = Connection::open(self.address).await?;
                }
            }
        }
    }
}

pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: AbortHandle,
    /// The last response had `Connection: close`.
    is_closing: bool,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let connect = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
            // Its error comes back through `sender` as well.
            let driver = tokio::spawn(async move { drop(driver.await) }).abort_handle();
            Ok::<_, anyhow::Error>(Self {
                sender,
                driver,
                is_closing: false,
            })
        };
        timeout(CONNECT_MAX, connect)
            .await
            .with_context(|| format!("no connection to {address} within {CONNECT_MAX:?}"))?
            .with_context(|| format!("cannot connect to {address}"))
    }

    /// GET `path` of a host.
    pub(crate) async fn get(&mut self, host: &str, path: &str) -> anyhow::Result<Bytes> {
        self.send(host, path, Bytes::new()).await
    }

    /// The same, or POST where there is a body.
    pub(crate) async fn send(
        &mut self,
        host: &str,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<Bytes> {
        let method = if body.is_empty() && path != INSERT_PATH {
            Method::GET
        } else {
            Method::POST
        };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::HOST, host);
        if path == HEADER_PATH {
            request = request.header(HEADER.0, HEADER.1);
        }
        let request = request.body(Full::new(body))?;
        let exchange = async {
            self.sender.ready().await?;
            let response = self.sender.send_request(request).await?;
            let status = response.status();
            let connection = response.headers().get(http::header::CONNECTION);
            self.is_closing = connection.is_some_and(|value| value == "close");
            let body = Limited::new(response.into_body(), BODY_BYTES_MAX)
                .collect()
                .await;
            let body = body.map_err(|e| anyhow::anyhow!(e))?.to_bytes();
            if status != http::StatusCode::OK {
                bail!("status {status}: {}", String::from_utf8_lossy(&body).trim());
            }
            Ok(body)
        };
        timeout(REQUEST_MAX, exchange)
            .await
            .with_context(|| format!("no answer within {REQUEST_MAX:?}"))?
    }
}

/// Microseconds up to a minute, to three digits.
pub(crate) fn histogram() -> anyhow::Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, 60_000_000, 3)?)
}

/// Processor time of this process so far.
pub(crate) fn cpu_seconds() -> f64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    #[allow(clippy::cast_precision_loss)] // seconds and nanoseconds of one run
    let seconds = used.tv_sec as f64 + used.tv_nsec as f64 / 1e9;
    seconds
}
