//! Writes a guest's output to disk without ever blocking the guest.
//!
//! A container's output is buffered in memory, up to [`PENDING_BYTES_MAX`], and one thread writes
//! it for the whole node. Excess output is dropped and counted, and the log reports that. A
//! container that prints nothing has no file, no buffer and no thread.

use super::format::{self, PIECE_BYTES_MAX, Stream};
use super::{FILE_BYTES_MAX, OLDER_PARTS, part};
use euston_sandbox::space::{Growth, Space, no_space};
use euston_telemetry::Source;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Output of one container that waits for the disk: a few tens of thousands of short lines.
const PENDING_BYTES_MAX: usize = 512 * 1024;
/// A container's log rate limit and burst. A container that prints in a loop must not wear out the
/// disk or push other logs out of the page cache.
const BYTES_PER_SECOND: f64 = 4.0 * 1024.0 * 1024.0;
const BURST_BYTES: f64 = 16.0 * 1024.0 * 1024.0;

/// The thread that writes, shared by all containers of a node. It ends when the last writer is
/// gone.
#[derive(Clone)]
pub(crate) struct LogDisk {
    /// Each log is queued at most once, which bounds the queue by the number of containers.
    queue: mpsc::Sender<Arc<Log>>,
}

impl LogDisk {
    /// Starts the thread.
    pub(crate) fn start() -> std::io::Result<Self> {
        let (queue, logs) = mpsc::channel::<Arc<Log>>();
        std::thread::Builder::new()
            .name("log-disk".into())
            .spawn(move || {
                for log in logs {
                    log.flush();
                }
            })?;
        Ok(Self { queue })
    }

    /// A log of one start of a container. Nothing is created before the first line.
    pub(crate) fn open(&self, dir: PathBuf, restart: i32) -> Arc<LogWriter> {
        Arc::new(LogWriter {
            log: Arc::new(Log {
                dir,
                restart,
                inner: Mutex::new(Inner::default()),
                written: Notify::new(),
            }),
            queue: self.queue.clone(),
        })
    }
}

/// Where one container's output goes.
pub(crate) struct LogWriter {
    log: Arc<Log>,
    queue: mpsc::Sender<Arc<Log>>,
}

/// One start of a container.
pub(crate) struct Log {
    pub(crate) dir: PathBuf,
    pub(crate) restart: i32,
    inner: Mutex<Inner>,
    written: Notify,
}

#[derive(Default)]
struct Inner {
    /// Formatted, waiting for the disk.
    pending: Vec<u8>,
    queued: bool,
    writing: bool,
    /// The beginnings of lines that have not ended: stdout's and stderr's.
    open_lines: [Vec<u8>; 2],
    dropped_bytes: u64,
    budget: Option<(f64, Instant)>,
    closed: bool,
    made_dir: bool,
    /// The last write failed. This is logged once, not for each line.
    failing: bool,
    /// Whether the dropped bytes that are not reported yet were lost to a disk error.
    disk_failed: bool,
    /// The container, if its lines are also exported over OTLP.
    exported_as: Option<Source>,
    space: Option<Arc<dyn Space>>,
}

impl Inner {
    fn allow(&mut self, bytes: usize) -> bool {
        let now = Instant::now();
        let (left, since) = self.budget.unwrap_or((BURST_BYTES, now));
        let left =
            (left + now.duration_since(since).as_secs_f64() * BYTES_PER_SECOND).min(BURST_BYTES);
        let allowed = left >= bytes as f64 && self.pending.len() + bytes <= PENDING_BYTES_MAX;
        self.budget = Some((if allowed { left - bytes as f64 } else { left }, now));
        allowed
    }

    fn push(&mut self, at: Timestamp, stream: Stream, piece: &[u8], whole: bool) {
        if !self.allow(piece.len() + 64) {
            self.dropped_bytes += piece.len() as u64 + 1;
            return;
        }
        if self.dropped_bytes > 0 {
            let why = match std::mem::take(&mut self.disk_failed) {
                true => "the node could not write them to its disk",
                false => "the container exceeded its log rate limit",
            };
            let note = format!(
                "[euston: {} bytes of output were dropped here; {why}]",
                std::mem::take(&mut self.dropped_bytes)
            );
            format::append(&mut self.pending, at, Stream::Stderr, note.as_bytes(), true);
        }
        format::append(&mut self.pending, at, stream, piece, whole);
        if let Some(source) = &self.exported_as {
            euston_telemetry::log(source, at.into(), stream.name(), piece);
        }
    }
}

impl LogWriter {
    /// Also exports the following lines over OTLP.
    pub(crate) fn export_as(&self, source: Source) {
        self.log.inner.lock().exported_as = Some(source);
    }

    /// Drops output for which `space` has no room.
    pub(crate) fn limit_to(&self, space: Arc<dyn Space>) {
        self.log.inner.lock().space = Some(space);
    }

    /// Takes bytes as they were printed. Never blocks on the disk.
    pub(crate) fn write(&self, stream: Stream, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let at = Timestamp::now();
        let mut inner = self.log.inner.lock();
        if inner.closed {
            return;
        }
        let mut open = std::mem::take(&mut inner.open_lines[stream as usize]);
        let mut rest = bytes;
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let (line, after) = rest.split_at(end);
            rest = &after[1..];
            if open.is_empty() {
                push_pieces(&mut inner, at, stream, line, true);
            } else {
                open.extend_from_slice(line);
                push_pieces(&mut inner, at, stream, &open, true);
                open.clear();
            }
        }
        open.extend_from_slice(rest);
        if open.len() >= PIECE_BYTES_MAX {
            push_pieces(&mut inner, at, stream, &open, false);
            open.clear();
        }
        inner.open_lines[stream as usize] = open;
        self.enqueue(inner);
    }

    /// Flushes the rest, including unterminated lines, and returns when it is readable. Later
    /// output is ignored.
    pub(crate) async fn close(&self, at_most: Duration) {
        {
            let at = Timestamp::now();
            let mut inner = self.log.inner.lock();
            for stream in [Stream::Stdout, Stream::Stderr] {
                let open = std::mem::take(&mut inner.open_lines[stream as usize]);
                push_pieces(&mut inner, at, stream, &open, false);
            }
            inner.closed = true;
            self.enqueue(inner);
        }
        // A disk that hangs must not keep a pod from being reported as ended.
        let _ = tokio::time::timeout(at_most, self.log.settled()).await;
        self.log.written.notify_waiters();
    }

    pub(crate) fn log(&self) -> &Arc<Log> {
        &self.log
    }

    fn enqueue(&self, mut inner: parking_lot::MutexGuard<'_, Inner>) {
        if !inner.queued && !inner.pending.is_empty() {
            inner.queued = true;
            drop(inner);
            // The thread lives as long as this sender.
            let _ = self.queue.send(self.log.clone());
        }
    }
}

fn push_pieces(inner: &mut Inner, at: Timestamp, stream: Stream, line: &[u8], ends: bool) {
    let mut pieces = line.chunks(PIECE_BYTES_MAX).peekable();
    if pieces.peek().is_none() && ends {
        inner.push(at, stream, &[], true);
    }
    while let Some(piece) = pieces.next() {
        let last = pieces.peek().is_none();
        inner.push(at, stream, piece, ends && last);
    }
}

impl Log {
    /// Whether nothing more will come, and everything is written.
    pub(crate) fn finished(&self) -> bool {
        let inner = self.inner.lock();
        inner.closed && inner.pending.is_empty() && !inner.writing
    }

    /// Waits for more to read, or for the end.
    pub(crate) fn notified(&self) -> tokio::sync::futures::Notified<'_> {
        self.written.notified()
    }

    async fn settled(&self) {
        loop {
            let written = self.written.notified();
            tokio::pin!(written);
            written.as_mut().enable();
            if self.finished() {
                return;
            }
            written.await;
        }
    }

    fn flush(&self) {
        let (bytes, make_dir, space) = {
            let mut inner = self.inner.lock();
            inner.queued = false;
            inner.writing = true;
            let make_dir = !inner.made_dir;
            inner.made_dir = true;
            (
                std::mem::take(&mut inner.pending),
                make_dir,
                inner.space.clone(),
            )
        };
        let growth = Growth::new(bytes.len() as u64, make_dir.into()).overhead();
        let outcome = match space.map(|space| space.try_reserve(growth)) {
            Some(None) => Err(no_space()),
            _reserved => write_out(&self.dir, self.restart, &bytes, make_dir),
        };
        let mut inner = self.inner.lock();
        inner.writing = false;
        let was_failing = std::mem::replace(&mut inner.failing, outcome.is_err());
        if outcome.is_err() {
            inner.dropped_bytes += bytes.len() as u64;
            inner.disk_failed = true;
            inner.made_dir = false;
        }
        drop(inner);
        let dir = self.dir.display();
        match outcome {
            Err(error) if !was_failing => {
                tracing::warn!(%dir, %error, "cannot write a container's log; dropping its output until writes succeed");
            }
            Ok(()) if was_failing => {
                tracing::info!(%dir, "writes to a container's log have resumed")
            }
            _ => {}
        }
        self.written.notify_waiters();
    }
}

/// Appends to the file and closes it again: a node with ten thousand containers that print now and
/// then does not hold ten thousand files open.
fn write_out(dir: &Path, restart: i32, bytes: &[u8], make_dir: bool) -> std::io::Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    if make_dir {
        std::fs::create_dir_all(dir)?;
    }
    let path = part(dir, restart, 0);
    let mut file = OpenOptions::new().create(true).append(true).open(&path)?;
    let before = file.metadata()?.len();
    if let Err(error) = file.write_all(bytes) {
        // Remove a partial line, which would merge with the next one. This is best effort.
        let _ = file.set_len(before);
        return Err(error);
    }
    if before + bytes.len() as u64 >= FILE_BYTES_MAX {
        drop(file);
        rotate(dir, restart)?;
    }
    Ok(())
}

fn rotate(dir: &Path, restart: i32) -> std::io::Result<()> {
    for age in (0..OLDER_PARTS).rev() {
        match std::fs::rename(part(dir, restart, age), part(dir, restart, age + 1)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a busy machine, creating a file can take many seconds.
    const LONG: Duration = Duration::from_secs(120);

    async fn logged(writes: &[(Stream, &str)]) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let writer = LogDisk::start().unwrap().open(dir.path().join("c"), 0);
        for (stream, text) in writes {
            writer.write(*stream, text.as_bytes());
        }
        writer.close(LONG).await;
        assert!(writer.log().finished());
        match std::fs::read_to_string(part(&dir.path().join("c"), 0, 0)) {
            Ok(text) => text
                .lines()
                .map(|line| line.split_once(' ').unwrap().1.to_owned())
                .collect(),
            Err(_) => vec!["no file".to_owned()],
        }
    }

    #[tokio::test]
    async fn output_is_cut_into_lines() {
        use Stream::{Stderr, Stdout};
        for (writes, expect) in [
            (&[][..], &["no file"][..]),
            (&[(Stdout, "one\ntwo\n")], &["stdout F one", "stdout F two"]),
            (&[(Stdout, "on"), (Stdout, "e\n")], &["stdout F one"]),
            (
                &[(Stdout, "a"), (Stderr, "b\n"), (Stdout, "c\n")],
                &["stderr F b", "stdout F ac"],
            ),
            (&[(Stdout, "no end")], &["stdout P no end"]),
            (&[(Stdout, "\n\n")], &["stdout F ", "stdout F "]),
        ] {
            assert_eq!(logged(writes).await, expect, "{writes:?}");
        }
    }

    #[tokio::test]
    async fn long_lines_are_written_in_pieces() {
        let long = "x".repeat(PIECE_BYTES_MAX + 5) + "\n";
        let lines = logged(&[(Stream::Stdout, &long)]).await;
        assert_eq!(lines.len(), 2);
        assert!(lines[0].starts_with("stdout P xxx"));
        assert_eq!(lines[1], "stdout F xxxxx");
    }

    #[tokio::test]
    async fn files_rotate_by_size_and_old_parts_go() {
        let dir = tempfile::tempdir().unwrap();
        let big = vec![b'y'; FILE_BYTES_MAX as usize];
        for _ in 0..OLDER_PARTS + 3 {
            write_out(dir.path(), 3, &big, true).unwrap();
        }
        for age in 1..=OLDER_PARTS {
            assert!(part(dir.path(), 3, age).exists(), "part {age}");
        }
        assert!(!part(dir.path(), 3, 0).exists());
        assert!(!part(dir.path(), 3, OLDER_PARTS + 1).exists());
    }

    #[tokio::test]
    async fn a_full_disk_costs_what_it_did_not_take() {
        let dir = tempfile::tempdir().unwrap();
        let file = part(dir.path(), 0, 0);
        std::os::unix::fs::symlink("/dev/full", &file).unwrap();
        let writer = LogDisk::start().unwrap().open(dir.path().to_owned(), 0);
        let log = writer.log().clone();
        writer.write(Stream::Stdout, b"lost\n");
        loop {
            let written = log.notified();
            if log.inner.lock().failing {
                break;
            }
            let _ = tokio::time::timeout(Duration::from_millis(20), written).await;
        }
        std::fs::remove_file(&file).unwrap();
        writer.write(Stream::Stdout, b"kept\n");
        writer.close(LONG).await;
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(
            text.contains("could not write them to its disk]\n"),
            "{text}"
        );
        assert!(
            text.ends_with("stdout F kept\n") && !text.contains("lost"),
            "{text}"
        );
    }

    #[test]
    fn a_flood_is_dropped_and_counted() {
        let mut inner = Inner::default();
        let at = Timestamp::UNIX_EPOCH;
        let line = vec![b'z'; 1000];
        for _ in 0..1000 {
            inner.push(at, Stream::Stdout, &line, true);
        }
        assert!(inner.pending.len() <= PENDING_BYTES_MAX + 64);
        let dropped = inner.dropped_bytes;
        assert!(dropped > 400_000, "{dropped}");
        inner.pending.clear();
        inner.push(at, Stream::Stdout, b"after", true);
        let text = String::from_utf8(inner.pending.clone()).unwrap();
        assert!(
            text.contains(&format!("{dropped} bytes of output were dropped")),
            "{text}"
        );
        assert!(text.ends_with("stdout F after\n"));
    }
}
