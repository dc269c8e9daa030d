//! SQLite databases on a libSQL server. A connection is one Hrana stream, so a transaction spans calls.

pub(crate) mod hrana;

use crate::pool::{CALL_TIMEOUT, bounded};
use crate::sqlite::{Counters, Rows, Service, ServiceConnection, Value};
use crate::{Charge, Error, Limits, Unlimited};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// sqld closes a stream after 10 s without a request. Outside a transaction, an older one is replaced before its use.
const IDLE_MAX: Duration = Duration::from_secs(5);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Streams that are being closed. Any more are left to expire on the server.
const CLOSING_MAX: usize = 256;

/// An authenticated HTTP client.
pub trait Http: Send + Sync {
    /// Posts JSON. The memory of both bodies, also once the response is decoded, counts against `limits`.
    fn post<'a>(
        &'a self,
        url: &'a str,
        body: String,
        limits: &'a Arc<dyn Limits>,
    ) -> BoxFuture<'a, Result<Reply, Error>>;
}

/// A complete HTTP response.
pub struct Reply {
    /// Its status code.
    pub status: u16,
    /// Its body.
    pub body: Vec<u8>,
    /// The memory of the call.
    pub charge: Charge,
}

impl Reply {
    /// The status and the start of the body, for an error message.
    pub fn summary(&self) -> String {
        let start = String::from_utf8_lossy(&self.body[..self.body.len().min(500)]);
        format!("status {}: {}", self.status, start.trim())
    }
}

/// A database on a libSQL server.
#[derive(Clone)]
pub struct Server {
    http: Arc<dyn Http>,
    url: Arc<str>,
    runtime: Handle,
    closing: Arc<Semaphore>,
}

impl Server {
    /// `url` has the scheme `http` or `https`. Streams are closed on the calling runtime.
    pub fn new(http: Arc<dyn Http>, url: &str) -> Self {
        Self {
            http,
            url: pipeline_url(url),
            runtime: Handle::current(),
            closing: Arc::new(Semaphore::new(CLOSING_MAX)),
        }
    }

    /// Rolls back the stream's transaction, and frees its connection on the server.
    fn close(&self, stream: Stream) {
        let Ok(permit) = self.closing.clone().try_acquire_owned() else {
            return;
        };
        let http = self.http.clone();
        self.runtime.spawn(async move {
            let limits: Arc<dyn Limits> = Arc::new(Unlimited);
            let close = http.post(&stream.url, hrana::close(&stream.baton), &limits);
            // If this fails, the stream expires.
            let _ = timeout(CLOSE_TIMEOUT, close).await;
            drop(permit);
        });
    }
}

fn pipeline_url(base: &str) -> Arc<str> {
    format!("{}/v3/pipeline", base.trim_end_matches('/')).into()
}

impl Service for Server {
    fn connect(&self, limits: Arc<dyn Limits>) -> Box<dyn ServiceConnection> {
        Box::new(Connection {
            server: self.clone(),
            limits,
            state: tokio::sync::Mutex::default(),
            counters: Mutex::default(),
        })
    }
}

struct Stream {
    url: Arc<str>,
    baton: String,
    last_used: Instant,
}

/// A call takes the stream out, so one that fails or is cancelled leaves none. A transaction without a stream is lost.
#[derive(Default)]
struct State {
    stream: Option<Stream>,
    in_transaction: bool,
}

struct Connection {
    server: Server,
    limits: Arc<dyn Limits>,
    state: tokio::sync::Mutex<State>,
    counters: Mutex<Counters>,
}

impl Connection {
    async fn run(&self, sql: String, parameters: Vec<Value>) -> Result<Rows, Error> {
        let mut state = self.state.lock().await;
        if state.in_transaction && state.stream.is_none() {
            return self.after_lost_transaction(&mut state, &sql);
        }
        let (url, reply) = self.send(&mut state, &sql, &parameters).await?;
        let executed = hrana::decode(&reply.body)?;
        let url = match executed.base_url {
            Some(base) if url.starts_with("https:") && !base.starts_with("https:") => {
                return Err(Error::protocol("its base_url does not use TLS"));
            }
            Some(base) => pipeline_url(&base),
            None => url,
        };
        state.in_transaction = !executed.is_autocommit;
        state.stream = executed.baton.map(|baton| Stream {
            url,
            baton,
            last_used: Instant::now(),
        });
        let statement = executed.result?;
        // The protocol leaves the counters undefined after other statements, where SQLite keeps them.
        let mut counters = self.counters.lock();
        let is_write = starts_with(&sql, &["insert", "replace", "update", "delete"]);
        if is_write || statement.changes > 0 {
            counters.changes = statement.changes;
            let rowid = statement.last_insert_rowid;
            counters.last_insert_rowid = rowid.unwrap_or(counters.last_insert_rowid);
        }
        Ok(Rows {
            columns: statement.columns,
            rows: statement.rows,
            charge: reply.charge,
        })
    }

    /// Returns a successful response, and the URL that gave it.
    async fn send(
        &self,
        state: &mut State,
        sql: &str,
        parameters: &[Value],
    ) -> Result<(Arc<str>, Reply), Error> {
        let is_idle = |stream: &mut Stream| stream.last_used.elapsed() > IDLE_MAX;
        if !state.in_transaction
            && let Some(stream) = state.stream.take_if(is_idle)
        {
            self.server.close(stream);
        }
        loop {
            let baton = state.stream.as_ref().map(|stream| stream.baton.as_str());
            let body = hrana::execute(baton, sql, parameters)?;
            let stream = state.stream.take();
            let url = stream.as_ref().map_or(&self.server.url, |one| &one.url);
            let reply = self.server.http.post(url, body, &self.limits).await?;
            if (200..300).contains(&reply.status) {
                return Ok((url.clone(), reply));
            }
            // Only this error proves that the statement did not run.
            let failure = serde_json::from_slice::<hrana::Failure>(&reply.body);
            let is_expired = failure.is_ok_and(|one| one.code.as_deref() == Some("STREAM_EXPIRED"));
            if !is_expired || stream.is_none() || state.in_transaction {
                let summary = reply.summary();
                return Err(Error::Connection(format!(
                    "the libSQL server responded with {summary}"
                )));
            }
        }
    }

    /// Later statements of the transaction must not run on a new stream, where each would commit by itself.
    fn after_lost_transaction(&self, state: &mut State, sql: &str) -> Result<Rows, Error> {
        let is_savepoint = sql
            .split_whitespace()
            .any(|word| word.eq_ignore_ascii_case("to"));
        if starts_with(sql, &["rollback"]) && !is_savepoint {
            state.in_transaction = false;
            return Ok(Rows::new(Charge::for_result(&self.limits)));
        }
        let why =
            "the transaction's stream to the libSQL server was lost; run ROLLBACK and start again";
        Err(Error::Connection(why.to_owned()))
    }
}

fn starts_with(sql: &str, keywords: &[&str]) -> bool {
    let mut words = sql.trim_start().split(|c: char| !c.is_ascii_alphabetic());
    let first = words.next().unwrap_or_default();
    keywords.iter().any(|word| first.eq_ignore_ascii_case(word))
}

impl ServiceConnection for Connection {
    fn execute(&self, sql: String, parameters: Vec<Value>) -> BoxFuture<'_, Result<Rows, Error>> {
        Box::pin(async move {
            // Charged while the call waits for its turn.
            let _request = crate::sqlite::charge_request(&self.limits, &sql, &parameters)?;
            bounded(CALL_TIMEOUT, Box::pin(self.run(sql, parameters))).await
        })
    }

    fn counters(&self) -> Counters {
        *self.counters.lock()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(stream) = self.state.get_mut().stream.take() {
            self.server.close(stream);
        }
    }
}
