//! The last lines and traps of one workload on this node. No I/O and no clock.

use euston_api::logs::{Line, NodeLogs, TRAPS_MAX, Trap};
use k8s_openapi::jiff::Timestamp;
use std::collections::VecDeque;
use std::sync::Arc;

use crate::logs::format::Stream;

/// About two thousand lines. A follower that polls twice a second misses none up to 512 KiB/s.
pub(super) const BYTES_MAX: usize = 256 << 10;
/// What a line or trap costs besides its text.
const OVERHEAD_BYTES: usize = 64;
/// The lines of stderr that are kept with a trap, if they are at most [`TRAP_OUTPUT_NANOS`] older.
const TRAP_OUTPUT_LINES: usize = 5;
const TRAP_OUTPUT_NANOS: i64 = 1_000_000_000;
/// How many of the workload's last lines are searched for them.
const TRAP_OUTPUT_SEARCH: usize = 64;
/// A trap's message and each of those lines is cut to this length.
const TRAP_TEXT_BYTES_MAX: usize = 512;

/// The container that wrote a line.
#[derive(Debug)]
pub(super) struct Origin {
    /// The ReplicaSet, for a warm standby.
    pub(super) pod: Box<str>,
    pub(super) container: Box<str>,
    pub(super) standby: bool,
}

struct Entry {
    position: i64,
    origin: Arc<Origin>,
    stream: Stream,
    text: Box<[u8]>,
    is_trap: bool,
}

/// A line's position is its time in nanoseconds since 1970, raised if necessary so that positions increase. A follower's
/// position therefore stays valid when the agent restarts.
#[derive(Default)]
pub(super) struct Buffer {
    lines: VecDeque<Entry>,
    traps: VecDeque<(i64, Trap)>,
    bytes: usize,
    /// The position of the newest line.
    last: i64,
    /// The position of the newest line that was dropped.
    dropped: i64,
}

fn time(position: i64) -> Timestamp {
    Timestamp::from_nanosecond(position.into()).unwrap_or_default()
}

fn trap_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(TRAP_TEXT_BYTES_MAX)]).into_owned()
}

fn trap_bytes(trap: &Trap) -> usize {
    let texts = trap.output.iter().chain([&trap.message, &trap.pod]);
    texts.map(|text| text.len() + OVERHEAD_BYTES).sum()
}

impl Buffer {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn last(&self) -> i64 {
        self.last
    }

    pub(super) fn push(&mut self, now: i64, origin: &Arc<Origin>, stream: Stream, text: &[u8]) {
        self.append(now, origin, stream, text, false);
    }

    /// Records a trap, which is also a line on stderr.
    pub(super) fn push_trap(&mut self, now: i64, origin: &Arc<Origin>, message: &[u8]) {
        let newest = self.lines.iter().rev().take(TRAP_OUTPUT_SEARCH);
        let mut output: Vec<String> = newest
            .filter(|line| Arc::ptr_eq(&line.origin, origin) && line.stream == Stream::Stderr)
            .take_while(|line| !line.is_trap && now - line.position <= TRAP_OUTPUT_NANOS)
            .filter(|line| !line.text.is_empty())
            .take(TRAP_OUTPUT_LINES)
            .map(|line| trap_text(&line.text))
            .collect();
        output.reverse();
        if self.traps.len() == TRAPS_MAX {
            self.drop_trap();
        }
        let position = self.next_position(now);
        let trap = Trap {
            time: time(position),
            pod: origin.pod.to_string(),
            standby: origin.standby,
            message: trap_text(message),
            output,
        };
        self.bytes += trap_bytes(&trap);
        self.traps.push_back((position, trap));
        self.append(now, origin, Stream::Stderr, message, true);
    }

    fn next_position(&self, now: i64) -> i64 {
        now.max(self.last.saturating_add(1))
    }

    fn append(&mut self, now: i64, by: &Arc<Origin>, stream: Stream, text: &[u8], is_trap: bool) {
        self.last = self.next_position(now);
        self.bytes += text.len() + OVERHEAD_BYTES;
        self.lines.push_back(Entry {
            position: self.last,
            origin: by.clone(),
            stream,
            text: text.into(),
            is_trap,
        });
        self.drop_beyond(BYTES_MAX);
    }

    /// Drops the oldest lines, and then the oldest traps, until at most `limit` bytes remain, and frees the memory.
    pub(super) fn shrink_to(&mut self, limit: usize) {
        self.drop_beyond(limit);
        self.lines.shrink_to_fit();
    }

    fn drop_beyond(&mut self, limit: usize) {
        while self.bytes > limit {
            match self.lines.pop_front() {
                Some(line) => {
                    self.bytes -= line.text.len() + OVERHEAD_BYTES;
                    self.dropped = line.position;
                }
                None => self.drop_trap(),
            }
        }
    }

    fn drop_trap(&mut self) {
        if let Some((_, trap)) = self.traps.pop_front() {
            self.bytes -= trap_bytes(&trap);
        }
    }

    /// The traps, and the last `tail` lines, that follow the position `after`.
    pub(super) fn read(&self, after: i64, tail: usize) -> NodeLogs {
        let first = self.lines.partition_point(|line| line.position <= after);
        let first = first.max(self.lines.len().saturating_sub(tail));
        let lines = self.lines.range(first..).map(|line| Line {
            time: time(line.position),
            pod: line.origin.pod.to_string(),
            container: line.origin.container.to_string(),
            standby: line.origin.standby,
            stream: line.stream.name().to_owned(),
            text: String::from_utf8_lossy(&line.text).into_owned(),
        });
        let traps = self.traps.iter().filter(|(position, _)| *position > after);
        NodeLogs {
            lines: lines.collect(),
            traps: traps.map(|(_, trap)| trap.clone()).collect(),
            position: Some(self.last),
            gap: self.dropped > after,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(pod: &str) -> Arc<Origin> {
        Arc::new(Origin {
            pod: pod.into(),
            container: "main".into(),
            standby: false,
        })
    }

    fn texts(logs: &NodeLogs) -> Vec<&str> {
        logs.lines.iter().map(|line| line.text.as_str()).collect()
    }

    #[test]
    fn a_follower_gets_each_line_once_although_the_clock_goes_back() {
        let (mut buffer, pod) = (Buffer::default(), origin("a"));
        buffer.push(100, &pod, Stream::Stdout, b"one");
        buffer.push(100, &pod, Stream::Stdout, b"two");
        assert_eq!(texts(&buffer.read(0, 1)), ["two"]);
        let position = buffer.read(0, 0).position.unwrap();
        buffer.push(50, &pod, Stream::Stdout, b"three");
        let next = buffer.read(position, usize::MAX);
        assert_eq!((texts(&next), next.gap), (vec!["three"], false));
        assert_eq!(buffer.read(next.position.unwrap(), usize::MAX).lines, []);
    }

    #[test]
    fn traps_outlast_a_flood_of_lines_and_have_their_pods_panic_message() {
        let (mut buffer, pod, other) = (Buffer::default(), origin("a"), origin("b"));
        let now = 10 * TRAP_OUTPUT_NANOS;
        buffer.push(1, &pod, Stream::Stderr, b"long ago");
        for n in 0..=TRAPS_MAX {
            buffer.push(now, &pod, Stream::Stderr, format!("panic {n}").as_bytes());
            buffer.push(now, &other, Stream::Stderr, b"unrelated");
            buffer.push(now, &pod, Stream::Stdout, b"unrelated");
            buffer.push_trap(now, &pod, b"wasm trap: x");
            let traps = buffer.read(0, 0).traps;
            assert_eq!(traps.last().unwrap().output, [format!("panic {n}")]);
        }
        let position = buffer.last();
        for _ in 0..1000 {
            buffer.push(now, &other, Stream::Stdout, &[b'x'; 1000]);
        }
        assert!((BYTES_MAX - 2000..=BYTES_MAX).contains(&buffer.bytes()));
        let all = buffer.read(0, usize::MAX);
        assert_eq!(all.traps.len(), TRAPS_MAX);
        assert_eq!(all.traps[0].output, ["panic 1"]);
        let later = buffer.read(position, usize::MAX);
        assert!(later.gap && later.traps.is_empty());
        buffer.shrink_to(0);
        assert_eq!((buffer.bytes(), buffer.read(0, 9).traps.len()), (0, 0));
    }
}
