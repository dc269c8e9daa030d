//! Standard output and error that never block the writer, for processes that serve.

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::io::Errno;

const BYTES_MAX: usize = 1 << 20;
/// [`Queue::flush`] gives up after this long.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// For a descriptor that another process has made non-blocking.
const RETRY: Duration = Duration::from_millis(20);

/// The queue of standard output.
pub static STDOUT: Queue = Queue::new();
/// The queue of standard error.
pub static STDERR: Queue = Queue::new();

/// The metric for the dropped lines of [`STDERR`].
pub const DROPPED: &str = "euston_log_lines_dropped_total";
/// Its description.
pub const DROPPED_HELP: &str =
    "Log lines that were dropped because standard error was blocked or failed.";

/// That metric in Prometheus's text format.
pub fn metrics() -> String {
    format!(
        "# HELP {DROPPED} {DROPPED_HELP}\n# TYPE {DROPPED} counter\n{DROPPED} {}\n",
        STDERR.dropped()
    )
}

/// A bounded queue of lines, which a thread writes.
pub struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    is_started: bool,
    lines: VecDeque<Box<[u8]>>,
    /// Includes the line that is being written.
    bytes: usize,
    dropped: u64,
    /// Whether a flush has timed out since the last write.
    is_stalled: bool,
}

impl Queue {
    const fn new() -> Self {
        let state = State {
            is_started: false,
            lines: VecDeque::new(),
            bytes: 0,
            dropped: 0,
            is_stalled: false,
        };
        Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the thread. Once `to` accepts lines again, it passes the number of dropped ones to `report`.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub fn start(
        &'static self,
        to: impl AsFd + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<()> {
        let thread = std::thread::Builder::new().name("log-writer".to_owned());
        thread.spawn(move || self.serve(&to, report))?;
        self.lock().is_started = true;
        Ok(())
    }

    fn serve(&self, to: &impl AsFd, report: impl Fn(u64)) {
        let mut reported = 0;
        loop {
            let waited = self
                .changed
                .wait_while(self.lock(), |state| state.lines.is_empty());
            let line = waited
                .unwrap_or_else(PoisonError::into_inner)
                .lines
                .pop_front()
                .unwrap_or_default();
            let is_written = write_all(to, &line);
            let mut state = self.lock();
            state.bytes -= line.len();
            state.dropped += u64::from(!is_written);
            state.is_stalled = false;
            let (is_empty, dropped) = (state.bytes == 0, state.dropped);
            drop(state);
            if is_empty {
                if is_written && dropped > reported {
                    report(dropped - reported);
                    reported = dropped;
                }
                self.changed.notify_all();
            }
        }
    }

    /// Queues a line, or drops it if the queue is full. Returns false, and does neither, before [`Self::start`].
    pub fn push(&self, line: &[u8]) -> bool {
        let mut state = self.lock();
        if state.bytes >= BYTES_MAX {
            state.dropped += 1;
        } else if state.is_started {
            state.bytes += line.len();
            state.lines.push_back(line.into());
            self.changed.notify_all();
        }
        state.is_started
    }

    /// Waits briefly until the queued lines are written.
    pub fn flush(&self) {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), FLUSH_TIMEOUT, |state| {
                state.bytes > 0 && !state.is_stalled
            });
        let (mut state, result) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_stalled |= result.timed_out();
    }

    /// The lines that did not fit, or whose write failed.
    pub fn dropped(&self) -> u64 {
        self.lock().dropped
    }
}

/// Bypasses the standard library's lock, on which other threads would block.
fn write_all(to: &impl AsFd, mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        match rustix::io::write(to, bytes) {
            Ok(count @ 1..) => bytes = &bytes[count..],
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => std::thread::sleep(RETRY),
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn each_line_is_written_whole_or_counted() {
        static QUEUE: Queue = Queue::new();
        let (reader, writer) = io::pipe().unwrap();
        assert!(!QUEUE.push(b"early\n"));
        QUEUE
            .start(writer, |count| {
                assert!(QUEUE.push(format!("{count}\n").as_bytes()))
            })
            .unwrap();
        let line = "x".repeat(999);
        for _ in 0..5000 {
            assert!(QUEUE.push(format!("{line}\n").as_bytes()));
        }
        QUEUE.flush();
        let mut lines = BufReader::new(reader)
            .lines()
            .map(Result::unwrap)
            .enumerate();
        let (written, report) = lines.find(|(_, read)| *read != line).unwrap();
        assert_eq!(report, (5000 - written).to_string());
        assert_eq!(report, QUEUE.dropped().to_string());
    }
}
