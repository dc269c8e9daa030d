//! Compares this machine's clock with the cluster time.

use std::time::{Duration, Instant};

use euston_clock::{Offset, PATH, Reading};
use jiff::Timestamp;

const TIMEOUT: Duration = Duration::from_secs(5);

/// How far this machine's clock is ahead. `None` if the server does not respond, or its release lacks the route.
pub async fn clock_offset(client: &kube::Client) -> Option<Offset> {
    let request = http::Request::get(PATH).body(Vec::new()).ok()?;
    let began = Instant::now();
    let response = tokio::time::timeout(TIMEOUT, Box::pin(client.request_text(request))).await;
    let reading: Reading = serde_json::from_str(&response.ok()?.ok()?).ok()?;
    let cluster = Offset::measure(reading.cluster, Timestamp::now(), began.elapsed());
    Some(Offset::default().relative_to(cluster))
}
