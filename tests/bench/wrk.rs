//! `wrk` as the load generator. Unlike the built-in one, it is as fast in a debug build of this program.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::timeout;

use crate::load::{HEADER, HEADER_PATH, Load, REQUEST_MAX};

/// Prints a [`Summary`] as the last line. It has no hook per request, which would slow `wrk` down.
const SCRIPT: &str = r#"
function done(summary, latency)
  local errors = summary.errors
  io.write(string.format(
    '{"micros":%d,"responses":%d,"error_statuses":%d,"socket_errors":%d,"p50_micros":%d,"p99_micros":%d,"cpu_seconds":%f}\n',
    summary.duration, summary.requests, errors.status, errors.connect + errors.read + errors.write + errors.timeout,
    latency:percentile(50), latency:percentile(99), os.clock()))
end
"#;

#[derive(Deserialize)]
struct Summary {
    micros: u64,
    /// Includes `error_statuses`.
    responses: u64,
    error_statuses: u64,
    socket_errors: u64,
    p50_micros: u64,
    p99_micros: u64,
    cpu_seconds: f64,
}

pub(crate) struct Wrk {
    program: PathBuf,
    script: PathBuf,
}

impl Wrk {
    pub(crate) fn new(program: PathBuf, scratch: &Path) -> anyhow::Result<Self> {
        let script = scratch.join("summary.lua");
        std::fs::write(&script, SCRIPT).context("cannot write the script for wrk")?;
        Ok(Self { program, script })
    }

    /// Requests `path` from one thread for whole `seconds`, without a warm-up.
    pub(crate) async fn run(
        &self,
        address: SocketAddr,
        path: &'static str,
        connections: usize,
        seconds: Duration,
    ) -> anyhow::Result<Load> {
        let url = format!("http://{address}{path}");
        let output = Command::new(&self.program)
            .arg("--threads=1")
            .arg(format!("--connections={connections}"))
            .arg(format!("--duration={}s", seconds.as_secs()))
            .arg(format!("--timeout={}s", REQUEST_MAX.as_secs()))
            .args((path == HEADER_PATH).then(|| format!("--header={}: {}", HEADER.0, HEADER.1)))
            .arg("--script")
            .arg(&self.script)
            .arg(&url)
            .kill_on_drop(true)
            .output();
        let output = timeout(seconds + REQUEST_MAX, output)
            .await
            .with_context(|| format!("wrk did not end for {url}"))?
            .context("cannot start wrk")?;
        ensure!(
            output.status.success(),
            "wrk failed for {url}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        load(&String::from_utf8_lossy(&output.stdout), path, connections)
            .with_context(|| format!("wrk has no result for {url}"))
    }
}

fn load(output: &str, path: &'static str, connections: usize) -> anyhow::Result<Load> {
    let summary: Summary = serde_json::from_str(output.lines().last().unwrap_or_default())?;
    let requests = summary.responses.saturating_sub(summary.error_statuses);
    let failures = summary.error_statuses + summary.socket_errors;
    ensure!(requests > 0, "no request succeeded, {failures} failed");
    let seconds = Duration::from_micros(summary.micros).as_secs_f64();
    Ok(Load {
        path,
        connections,
        requests,
        failures,
        requests_per_second: requests as f64 / seconds,
        p50_micros: summary.p50_micros,
        p99_micros: summary.p99_micros,
        generator_cpu_percent: 100.0 * summary.cpu_seconds / seconds,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_statuses_are_failures_and_not_requests() {
        let output = |responses: u64| {
            let summary = serde_json::json!({
                "micros": 2_000_000, "responses": responses, "error_statuses": 10, "socket_errors": 1,
                "p50_micros": 5, "p99_micros": 9, "cpu_seconds": 0.5,
            });
            format!("Running 2s test\n{summary}\n")
        };
        let found = load(&output(110), "/", 32).unwrap();
        assert_eq!((found.requests, found.failures), (100, 11));
        assert_eq!(found.requests_per_second, 50.0);
        assert!(load(&output(10), "/", 32).is_err());
        assert!(load("", "/", 32).is_err());
    }
}
