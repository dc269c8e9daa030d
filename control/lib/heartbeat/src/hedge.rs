//! The agent's choice of servers for a heartbeat: the one that responded last, then the others as hedged requests.
//!
//! A slow request is never cancelled in favour of a new one, so heartbeats succeed at any latency below
//! [`REQUEST_TIMEOUT`], and a server that hangs delays them by one hedging interval only.

use std::time::Duration;

use ahash::AHashMap;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::{BootInstant, REQUEST_TIMEOUT};

/// The wait for one server before the next is tried too. Twice the recent latency is added, up to [`ADAPTED_MAX`].
const HEDGE_AFTER: Duration = Duration::from_millis(300);
const ADAPTED_MAX: Duration = Duration::from_secs(2);
/// The additional wait before a server that has not responded gets another request. With [`REQUEST_TIMEOUT`], this
/// bounds the requests in flight.
const RESEND_AFTER: Duration = Duration::from_millis(700);
/// The pause after every server was tried.
const PAUSE: Duration = Duration::from_millis(100);
/// The share of the latency estimate that remains after a faster heartbeat.
const DECAY: f64 = 0.9;

/// A lease that a server granted.
#[derive(Debug)]
pub struct Grant {
    /// The server that responded.
    pub server: String,
    /// When the heartbeat was sent; the lease counts from then.
    pub sent: BootInstant,
    /// Its length.
    pub lease: Duration,
}

/// Sends one node's heartbeats.
#[derive(Debug, Default)]
pub struct Hedger {
    preferred: String,
    latency: Duration,
}

/// A request that has ended.
struct Outcome {
    server: String,
    sent: BootInstant,
    began: Instant,
    lease: Option<Duration>,
}

/// The requests for one heartbeat.
#[derive(Default)]
struct InFlight {
    requests: JoinSet<Outcome>,
    /// When each server's latest pending request began.
    latest: AHashMap<String, Instant>,
}

impl InFlight {
    /// Waits for a lease and its latency, at most for `wait`, and only until `server` refuses.
    async fn grant(&mut self, wait: Duration, server: Option<&str>) -> Option<(Grant, Duration)> {
        let deadline = Instant::now() + wait;
        while let Some(ended) = timeout_at(deadline, self.requests.join_next()).await.ok()? {
            let Ok(ended) = ended else { continue };
            if let Some(lease) = ended.lease {
                let grant = Grant {
                    server: ended.server,
                    sent: ended.sent,
                    lease,
                };
                return Some((grant, ended.began.elapsed()));
            }
            if self.latest.get(&ended.server) == Some(&ended.began) {
                self.latest.remove(&ended.server);
                if server == Some(ended.server.as_str()) {
                    return None;
                }
            }
        }
        sleep_until(deadline).await;
        None
    }
}

impl Hedger {
    /// The recent peak of the time that a heartbeat takes.
    pub fn latency(&self) -> Duration {
        self.latency
    }

    /// Sends a heartbeat until a server grants a lease. `send` makes one request, and yields `None` if it is refused or
    /// fails. `now` reads the clock of leases.
    pub async fn beat<F>(
        &mut self,
        servers: impl Fn() -> Vec<String>,
        now: impl Fn() -> BootInstant,
        mut send: impl FnMut(&str) -> F,
    ) -> Grant
    where
        F: Future<Output = Option<Duration>> + Send + 'static,
    {
        let hedge_after = HEDGE_AFTER + (2 * self.latency).min(ADAPTED_MAX);
        let mut in_flight = InFlight::default();
        let (grant, took) = 'granted: loop {
            let mut servers = servers();
            if let Some(at) = servers.iter().position(|server| *server == self.preferred) {
                servers.rotate_left(at);
            }
            for server in servers {
                let pending = in_flight.latest.get(&server);
                if pending.is_some_and(|began| began.elapsed() < hedge_after + RESEND_AFTER) {
                    continue;
                }
                let (sent, began) = (now(), Instant::now());
                let (request, to) = (send(&server), server.clone());
                in_flight.latest.insert(server.clone(), began);
                in_flight.requests.spawn(async move {
                    Outcome {
                        lease: timeout(REQUEST_TIMEOUT, request).await.ok().flatten(),
                        server: to,
                        sent,
                        began,
                    }
                });
                if let Some(granted) = in_flight.grant(hedge_after, Some(&server)).await {
                    break 'granted granted;
                }
            }
            if let Some(granted) = in_flight.grant(PAUSE, None).await {
                break granted;
            }
        };
        self.latency = took.max(self.latency.mul_f64(DECAY));
        self.preferred.clone_from(&grant.server);
        grant
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hanging_server_delays_neither_a_slow_one_nor_retries() {
        // `a` hangs. `b` takes `latency`, and refuses until `leader_from`.
        for (latency, leader_from, expect) in [(10, 0, 310), (3000, 0, 3300), (10, 500, 530)] {
            let start = Instant::now();
            let send = |server: &str| {
                let hangs = server == "a";
                let has_leader = start.elapsed() >= Duration::from_millis(leader_from);
                async move {
                    if hangs {
                        std::future::pending::<()>().await;
                    }
                    tokio::time::sleep(Duration::from_millis(latency)).await;
                    has_leader.then_some(Duration::from_secs(1))
                }
            };
            let servers = || vec!["a".to_owned(), "b".to_owned()];
            let now = || BootInstant::at(start.elapsed());
            let grant = Hedger::default().beat(servers, now, send).await;
            assert_eq!(start.elapsed().as_millis(), expect);
            let sent = BootInstant::at(start.elapsed() - Duration::from_millis(latency));
            assert_eq!((grant.server.as_str(), grant.sent), ("b", sent));
        }
    }
}
