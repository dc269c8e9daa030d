//! Copies a container's output into its workload's buffer, line by line.

use super::RecentLogs;
use super::buffer::{Buffer, Origin};
use super::clock::now;
use crate::logs::format::{PIECE_BYTES_MAX, Stream};
use euston_sandbox::{Output, StdStream};
use parking_lot::Mutex;
use std::sync::Arc;

/// How the sandbox's report of a trap begins. It is one write to stderr.
const TRAP_PREFIXES: [&[u8]; 3] = [
    b"wasm trap: ",
    b"out of memory: ",
    b"the sandbox terminated the guest: ",
];

/// An output that never makes the guest wait, and its copy.
pub(crate) struct RecordedOutput<O> {
    logs: Arc<RecentLogs>,
    buffer: Arc<Mutex<Buffer>>,
    origin: Arc<Origin>,
    /// The unterminated lines of stdout and stderr. Locked before the buffer.
    open_lines: Mutex<[Vec<u8>; 2]>,
    inner: Arc<O>,
}

/// A message or cron trigger logs the report as the cause of an error.
fn is_trap_report(bytes: &[u8]) -> bool {
    let is_report = |text: &[u8]| TRAP_PREFIXES.iter().any(|prefix| text.starts_with(prefix));
    let has_cause = || (0..bytes.len()).any(|at| is_report(&bytes[at..]));
    bytes.len() <= PIECE_BYTES_MAX
        && (is_report(bytes) || bytes.starts_with(b"ERROR ") && has_cause())
}

impl<O> RecordedOutput<O> {
    pub(super) fn new(
        logs: Arc<RecentLogs>,
        buffer: Arc<Mutex<Buffer>>,
        origin: Origin,
        inner: Arc<O>,
    ) -> Self {
        Self {
            logs,
            buffer,
            origin: Arc::new(origin),
            open_lines: Mutex::default(),
            inner,
        }
    }

    fn change(&self, change: impl FnOnce(&mut Buffer)) {
        self.logs.change(&self.buffer, change);
    }

    fn end_line(&self, buffer: &mut Buffer, now: i64, stream: Stream, open: &mut Vec<u8>) {
        if !open.is_empty() {
            buffer.push(now, &self.origin, stream, &std::mem::take(open));
        }
    }

    fn copy(&self, stream: Stream, bytes: &[u8]) {
        let now = now();
        let open = &mut self.open_lines.lock()[stream as usize];
        let is_trap = stream == Stream::Stderr && is_trap_report(bytes);
        self.change(|buffer| {
            if is_trap {
                self.end_line(buffer, now, stream, open);
                return buffer.push_trap(now, &self.origin, bytes.trim_ascii_end());
            }
            let lines = bytes.split_inclusive(|byte| *byte == b'\n');
            for piece in lines.flat_map(|line| line.chunks(PIECE_BYTES_MAX)) {
                match piece.strip_suffix(b"\n") {
                    Some(line) if open.is_empty() => buffer.push(now, &self.origin, stream, line),
                    end => {
                        open.extend_from_slice(end.unwrap_or(piece));
                        if end.is_some() || open.len() >= PIECE_BYTES_MAX {
                            self.end_line(buffer, now, stream, open);
                        }
                    }
                }
            }
        });
    }
}

impl<O: Output> Output for RecordedOutput<O> {
    fn is_terminal(&self) -> bool {
        self.inner.is_terminal()
    }

    fn write(&self, stream: StdStream, bytes: &[u8]) {
        self.inner.write(stream, bytes);
        let stream = match stream {
            StdStream::Stdout => Stream::Stdout,
            StdStream::Stderr => Stream::Stderr,
        };
        self.copy(stream, bytes);
    }
}

impl<O> Drop for RecordedOutput<O> {
    fn drop(&mut self) {
        let [mut stdout, mut stderr] = std::mem::take(self.open_lines.get_mut());
        self.change(|buffer| {
            self.end_line(buffer, now(), Stream::Stdout, &mut stdout);
            self.end_line(buffer, now(), Stream::Stderr, &mut stderr);
        });
    }
}
