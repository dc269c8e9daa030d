//! Load that arrives at a fixed rate, however slowly the server responds.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep_until, timeout};

use crate::load::{self, Connection, Latency};

/// A client closes its connection after this long.
const PATIENCE: Duration = Duration::from_secs(3);

pub(crate) struct Reply {
    /// Since the start of the load.
    pub(crate) ended: Duration,
    pub(crate) took: Duration,
    pub(crate) result: anyhow::Result<()>,
}

/// Sends `rate` requests per second. Each takes an idle connection, or opens one.
pub(crate) async fn run(address: SocketAddr, path: &str, rate: f64, time: Duration) -> Vec<Reply> {
    let (began, idle) = (Instant::now(), RefCell::new(Vec::new()));
    let exchange = async || {
        let reused = idle.borrow_mut().pop();
        let mut connection = match reused {
            Some(connection) => connection,
            None => Connection::open(address).await?,
        };
        connection.get("bench", path).await?;
        idle.borrow_mut().push(connection);
        Ok(())
    };
    let request = async |number: u32| {
        sleep_until(began + Duration::from_secs_f64(f64::from(number) / rate)).await;
        let sent = Instant::now();
        let result = timeout(PATIENCE, Box::pin(exchange())).await;
        Reply {
            ended: began.elapsed(),
            took: sent.elapsed(),
            result: result.unwrap_or_else(|late| Err(late.into())),
        }
    };
    join_all((0..(rate * time.as_secs_f64()).ceil() as u32).map(&request)).await
}

/// Failed requests count with their time too.
pub(crate) fn latency(replies: &[Reply]) -> anyhow::Result<Latency> {
    let mut micros = load::histogram()?;
    for reply in replies {
        micros.saturating_record(u64::try_from(reply.took.as_micros())?);
    }
    let failures = replies.iter().filter(|reply| reply.result.is_err()).count();
    Ok(Latency::of(&micros, failures as u64))
}
