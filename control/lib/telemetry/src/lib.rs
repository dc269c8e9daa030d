//! Exports traces and pod logs over OTLP/HTTP. `docs/operations/tracing.md` is the manual.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `config` | Reads and validates the `OTEL_*` variables |
//! | `source` | The node or pod that a span or log line belongs to: its OpenTelemetry resource |
//! | `span`, `logs` | Record spans and log lines |
//! | `queue`, `tally` | A bounded queue for each signal, and its counters and warnings |
//! | `export`, `client` | A thread for each signal that sends and repeats batches, and its HTTP client |
//! | `outcome` | What a collector's response means for a batch |
//!
//! The variables apply to the whole process, so the exporters are global. Without [`start`], recording costs one branch.

mod client;
mod config;
mod export;
mod logs;
mod outcome;
mod queue;
mod source;
mod span;
mod tally;

pub use logs::{exports_logs, log};
pub use source::Source;
pub use span::{Parent, Span, is_tracing};
pub use tally::Counts;

use client::Client;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The longest that the final export delays the end of the process.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The exporters cannot start. The message names the variable at fault, if there is one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// Exports what is queued and stops the exporters when it is dropped, which blocks for at most 2 s.
pub struct Guard(Vec<(&'static queue::Control, mpsc::Receiver<()>)>);

impl Drop for Guard {
    fn drop(&mut self) {
        let deadline = Instant::now() + FLUSH_MAX;
        self.0.iter().for_each(|(control, _)| control.close());
        for (_, ended) in &self.0 {
            let left = deadline.saturating_duration_since(Instant::now());
            if ended.recv_timeout(left) == Err(RecvTimeoutError::Timeout) {
                tracing::warn!("dropping the telemetry that was not exported within {FLUSH_MAX:?}");
            }
        }
    }
}

/// Reads a text file that a variable names. An error is a complete message.
pub type ReadFile = dyn Fn(&Path) -> Result<String, String>;

/// Starts the exporters that the environment enables, if any.
///
/// # Errors
/// If a variable has an invalid or unsupported value, or the exporters were started before.
pub fn start() -> Result<Guard, Error> {
    start_with(&|path| {
        let text = std::fs::read_to_string(path);
        text.map_err(|error| format!("cannot read {}: {error}", path.display()))
    })
}

/// As [`start`], and reads CA files with `read`.
///
/// # Errors
/// As [`start`].
pub fn start_with(read: &ReadFile) -> Result<Guard, Error> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        let is_ours = name.starts_with("OTEL_") && !value.is_empty();
        is_ours.then(|| (name, value.to_string_lossy().into_owned()))
    });
    let config = config::Config::parse(variables.collect())?;
    for name in &config.unused {
        tracing::warn!(variable = name, "this variable has no effect on Euston");
    }
    let mut guard = Guard(Vec::new());
    if let Some(signal) = &config.traces {
        let client = Client::new(signal, read)?;
        guard.0.push(span::start(signal, client, &config.resource)?);
    }
    if let Some(signal) = &config.logs {
        let client = Client::new(signal, read)?;
        guard.0.push(logs::start(signal, client, &config.resource)?);
    }
    Ok(guard)
}

/// The counters of each signal that is exported: `traces` and `logs`.
pub fn counts() -> Vec<(&'static str, Counts)> {
    let all = [("traces", span::counts()), ("logs", logs::counts())].into_iter();
    all.filter_map(|(signal, counts)| Some((signal, counts?)))
        .collect()
}
