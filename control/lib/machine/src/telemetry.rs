//! Starts the export of traces and pod logs.

use anyhow::Context;
use euston_telemetry::Guard;

use crate::text_file;

/// Reads the `OTEL_*` variables. Dropping the guard flushes and stops the exporters.
pub fn start() -> anyhow::Result<Guard> {
    euston_telemetry::start_with(&|path| text_file::read(path).map_err(|error| error.to_string()))
        .context("cannot export traces and pod logs")
}
