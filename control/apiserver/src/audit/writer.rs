//! A bounded buffer of events, and the thread that writes it. Requests never wait for the disk.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, Opts};

use super::file::LogFile;

/// About 40,000 events at the level Metadata. When it is full, new events are dropped and counted.
const BUFFER_BYTES_MAX: usize = 32 << 20;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Dropping it ends the thread once the buffer is written.
pub(super) struct Writer(Arc<Shared>);

struct Shared {
    buffer: Mutex<Buffer>,
    changed: Condvar,
    events: IntCounter,
    dropped: IntCounter,
}

#[derive(Default)]
struct Buffer {
    lines: Vec<Vec<u8>>,
    /// Of `lines` and of the batch that is being written.
    bytes: usize,
    closed: bool,
}

impl Shared {
    fn new() -> prometheus::Result<Self> {
        let dropped = Opts::new(
            "apiserver_audit_error_total",
            "Audit events dropped because the buffer was full or a write failed.",
        );
        Ok(Shared {
            buffer: Mutex::default(),
            changed: Condvar::new(),
            events: IntCounter::new("apiserver_audit_event_total", "Audit events generated.")?,
            dropped: IntCounter::with_opts(dropped.const_label("plugin", "log"))?,
        })
    }
}

impl Writer {
    pub(super) fn start(file: LogFile) -> io::Result<Self> {
        let shared = Arc::new(Shared::new().map_err(io::Error::other)?);
        let writer = Writer(shared.clone());
        let thread = std::thread::Builder::new().name("euston-audit".to_owned());
        thread.spawn(move || write(&shared, file))?;
        Ok(writer)
    }

    pub(super) fn push(&self, mut line: Vec<u8>) {
        line.push(b'\n');
        self.0.events.inc();
        let mut buffer = self.0.buffer.lock();
        if buffer.bytes + line.len() > BUFFER_BYTES_MAX {
            self.0.dropped.inc();
            return;
        }
        buffer.bytes += line.len();
        buffer.lines.push(line);
        self.0.changed.notify_all();
    }

    pub(super) fn flush(&self) {
        let (changed, mut buffer) = (&self.0.changed, self.0.buffer.lock());
        changed.wait_while_for(&mut buffer, |buffer| buffer.bytes > 0, FLUSH_TIMEOUT);
    }

    pub(super) fn metrics(&self) -> Vec<MetricFamily> {
        [self.0.events.collect(), self.0.dropped.collect()].concat()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.buffer.lock().closed = true;
        self.0.changed.notify_all();
    }
}

fn write(shared: &Shared, mut file: LogFile) {
    let mut failing = false;
    loop {
        let lines = {
            let mut buffer = shared.buffer.lock();
            let idle = |buffer: &mut Buffer| buffer.lines.is_empty() && !buffer.closed;
            shared.changed.wait_while(&mut buffer, idle);
            std::mem::take(&mut buffer.lines)
        };
        if lines.is_empty() {
            return;
        }
        for line in &lines {
            let result = file.append(line, euston_clock::now());
            if let (Err(error), false) = (&result, failing) {
                tracing::error!(%error, "failed to write the audit log; dropping events until a write succeeds");
            }
            failing = result.is_err();
            shared.dropped.inc_by(failing.into());
        }
        let mut buffer = shared.buffer.lock();
        buffer.bytes -= lines.iter().map(Vec::len).sum::<usize>();
        shared.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::Rotation;

    #[test]
    fn a_full_buffer_drops_and_counts_events() {
        // Without a thread, as with a disk that does not respond.
        let writer = Writer(Arc::new(Shared::new().unwrap()));
        for _ in 0..5 {
            writer.push(vec![b'x'; BUFFER_BYTES_MAX / 3 - 1]);
        }
        assert_eq!(writer.0.buffer.lock().lines.len(), 3);
        let encoder = prometheus::TextEncoder::new();
        let metrics = encoder.encode_to_string(&writer.metrics()).unwrap();
        assert!(metrics.contains("event_total 5\n"), "{metrics}");
        assert!(metrics.contains("{plugin=\"log\"} 2\n"), "{metrics}");
    }

    #[test]
    fn a_failed_write_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        let rotation = Rotation {
            size_bytes_max: 2,
            ..Rotation::default()
        };
        let path = dir.path().join("logs/audit.log");
        let writer = Writer::start(LogFile::open(&path, rotation).unwrap()).unwrap();
        // The rotation before the second line finds a file in place of its directory.
        std::fs::remove_dir_all(dir.path().join("logs")).unwrap();
        std::fs::write(dir.path().join("logs"), "").unwrap();
        writer.push(b"a".to_vec());
        writer.push(b"b".to_vec());
        while writer.0.buffer.lock().bytes > 0 {
            writer.flush();
        }
        assert_eq!(writer.0.dropped.get(), 1);
    }
}
