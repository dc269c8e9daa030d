//! Where a container's output goes.

use crate::logs::format::Stream;
use crate::logs::writer::LogWriter;
use crate::streams::pipe::Taps;
use euston_sandbox::{Output, StdStream};
use std::sync::Arc;

/// A container's stdout and stderr: to its log, and to the clients that are attached.
pub(crate) struct ContainerOutput {
    pub(crate) log: Arc<LogWriter>,
    pub(crate) taps: Taps,
    /// Its spec says `tty: true`.
    pub(crate) tty: bool,
}

impl Output for ContainerOutput {
    fn is_terminal(&self) -> bool {
        self.tty
    }

    fn write(&self, stream: StdStream, bytes: &[u8]) {
        self.taps.offer(stream, bytes);
        let stream = match stream {
            StdStream::Stdout => Stream::Stdout,
            StdStream::Stderr => Stream::Stderr,
        };
        self.log.write(stream, bytes);
    }
}
