//! The output of warm standbys, which have no log of their own.

use crate::logs::writer::LogWriter;
use crate::streams::output::ContainerOutput;
use crate::streams::pipe::Taps;
use ahash::AHashMap;
use euston_network::SetKey;
use euston_sandbox::{Output, StdStream};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// Bytes of output that are kept for the log of the next pod.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;

/// A warm standby's output, buffered until it can be written to the next pod's log.
pub(crate) struct StandbyLog(Mutex<State>);

enum State {
    Buffering {
        pieces: Vec<(StdStream, Box<[u8]>)>,
        bytes: usize,
        dropped: usize,
    },
    Forwarding(ContainerOutput),
}

impl Default for StandbyLog {
    fn default() -> Self {
        Self(Mutex::new(State::Buffering {
            pieces: Vec::new(),
            bytes: 0,
            dropped: 0,
        }))
    }
}

impl Output for StandbyLog {
    fn write(&self, stream: StdStream, new: &[u8]) {
        match &mut *self.0.lock() {
            State::Forwarding(log) => log.write(stream, new),
            State::Buffering { bytes, dropped, .. } if *bytes + new.len() > OUTPUT_BYTES_MAX => {
                *dropped += new.len();
            }
            State::Buffering { pieces, bytes, .. } => {
                *bytes += new.len();
                pieces.push((stream, new.into()));
            }
        }
    }
}

impl StandbyLog {
    fn hand_over(&self, log: &Arc<LogWriter>) {
        let log = ContainerOutput {
            log: log.clone(),
            taps: Taps::default(),
            tty: false,
        };
        let mut state = self.0.lock();
        if let State::Buffering {
            pieces, dropped, ..
        } = &*state
        {
            for (stream, piece) in pieces {
                log.write(*stream, piece);
            }
            if *dropped > 0 {
                let note = format!(
                    "[euston: {dropped} bytes of output from before this pod were dropped here]\n"
                );
                log.write(StdStream::Stderr, note.as_bytes());
            }
        }
        *state = State::Forwarding(log);
    }
}

/// The output of this node's warm standbys.
#[derive(Default)]
pub(crate) struct StandbyLogs(Mutex<AHashMap<SetKey, Weak<StandbyLog>>>);

impl StandbyLogs {
    /// Creates the log of a new standby.
    pub(crate) fn begin(&self, key: &SetKey) -> Arc<StandbyLog> {
        let output = Arc::new(StandbyLog::default());
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            // Remove the logs of dropped standbys before the map grows.
            all.retain(|_, output| output.strong_count() > 0);
        }
        all.insert(key.clone(), Arc::downgrade(&output));
        output
    }

    /// Moves a standby's output to the log of the ReplicaSet's new pod.
    pub(crate) fn hand_over(&self, key: &SetKey, log: &Arc<LogWriter>) {
        let output = self.0.lock().remove(key);
        if let Some(output) = output.and_then(|output| output.upgrade()) {
            output.hand_over(log);
        }
    }
}
