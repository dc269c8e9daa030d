//! Exports traces and pod logs over OTLP/HTTP. `docs/operations/tracing.md` is the manual.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `config` | Reads and validates the `OTEL_*` variables |
//! | `source` | The node or pod that a span or log line belongs to: its OpenTelemetry resource |
//! | `span`, `logs` | Record spans and log lines |
//! | `queue` | A bounded queue for each signal, with its counters |
//! | `export`, `client` | A thread for each signal that sends batches, and its HTTP client |
//!
//! The variables apply to the whole process, so the exporters are global. Without [`start`], recording costs one branch.

mod client;
mod config;
mod export;
mod logs;
mod queue;
mod source;
mod span;

pub use logs::{exports_logs, log};
pub use queue::Counts;
pub use source::Source;
pub use span::{Parent, Span, is_tracing};

use std::sync::mpsc;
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
            let _ = ended.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        }
    }
}

/// Starts the exporters that the environment enables, if any.
///
/// # Errors
/// If a variable has an invalid or unsupported value, or the exporters were started before.
pub fn start() -> Result<Guard, Error> {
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
        guard.0.push(span::start(signal, &config.resource)?);
    }
    if let Some(signal) = &config.logs {
        guard.0.push(logs::start(signal, &config.resource)?);
    }
    Ok(guard)
}

/// The counters of each signal that is exported: `traces` and `logs`.
pub fn counts() -> Vec<(&'static str, Counts)> {
    let all = [("traces", span::counts()), ("logs", logs::counts())].into_iter();
    all.filter_map(|(signal, counts)| Some((signal, counts?)))
        .collect()
}
