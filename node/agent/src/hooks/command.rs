//! Exec probes and hooks: a program of the image runs with the container's files, environment,
//! network and limits.

use super::{ProbeError, Target};
use euston_sandbox::{Exec, Input, Output, StdStream};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// As much of the output as is kept for the event, as in Kubernetes.
const OUTPUT_BYTES_MAX: usize = 10 << 10;

/// Runs the command. Exit code 0 is success.
pub(super) async fn run(
    target: Target<'_>,
    command: &[String],
    timeout: Duration,
) -> Result<(), ProbeError> {
    match exit_code(target, command, timeout).await? {
        (0, _) => Ok(()),
        (code, output) if output.trim().is_empty() => Err(ProbeError::Failed(format!(
            "command {:?} exited with code {code}",
            command.join(" ")
        ))),
        (_, output) => Err(ProbeError::Failed(output)),
    }
}

/// Runs the command, and returns its exit code and the start of its output. It is killed at the
/// timeout.
pub(super) async fn exit_code(
    target: Target<'_>,
    command: &[String],
    timeout: Duration,
) -> Result<(i32, String), ProbeError> {
    let output_prefix = Arc::new(OutputPrefix::default());
    let exec = Exec {
        args: command.to_vec(),
        input: Input::default(),
        output: output_prefix.clone(),
    };
    let started = tokio::time::timeout(timeout, target.container.exec(exec)).await;
    let started = started.unwrap_or_else(|_| Err("the program is still being compiled".into()));
    let running = started.map_err(ProbeError::Errored)?;
    let ended = async {
        tokio::select! {
            biased;
            exit = running.wait() => Some(exit),
            _ = target.container.application.wait() => None,
        }
    };
    // A command that is still running is killed when its last handle is dropped.
    match tokio::time::timeout(timeout, ended).await {
        Ok(Some(exit)) => {
            let text = String::from_utf8_lossy(&output_prefix.0.lock()).into_owned();
            Ok((exit.code, text))
        }
        Ok(None) => Err(ProbeError::Errored("the container has terminated".into())),
        Err(_) => Err(ProbeError::Failed(format!(
            "command timed out: {:?} timed out after {timeout:?}",
            command.join(" ")
        ))),
    }
}

/// Keeps the beginning of both streams; the rest is dropped.
#[derive(Default)]
struct OutputPrefix(Mutex<Vec<u8>>);

impl Output for OutputPrefix {
    fn write(&self, _stream: StdStream, bytes: &[u8]) {
        let mut output_prefix = self.0.lock();
        let room = OUTPUT_BYTES_MAX - output_prefix.len().min(OUTPUT_BYTES_MAX);
        output_prefix.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
}
