//! A running container, as probes, hooks and remote sessions use it.

use super::pipe::Taps;
use super::tty::Terminal;
use crate::images::Programs;
use euston_runtime::Application;
use euston_sandbox::{Container, Exec, Input, Mount};
use std::sync::Arc;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::Mutex;

/// Bytes that clients have typed and the container has not read. When it is full, clients wait.
pub(crate) const STDIN_BYTES_MAX: usize = 64 << 10;

/// A running container with its streams.
#[derive(Clone)]
pub(crate) struct LiveContainer {
    pub(crate) application: Application,
    /// The other programs of its image.
    pub(crate) programs: Option<Arc<Programs>>,
    /// The attached clients.
    pub(crate) taps: Taps,
    /// Its standard input, if its spec says `stdin: true`.
    pub(crate) stdin: Option<Arc<Stdin>>,
    /// Where its volumes lie.
    pub(crate) mounts: Arc<[Mount]>,
    /// Its spec says `tty: true`: both output streams are one.
    pub(crate) tty: bool,
}

impl LiveContainer {
    /// Starts the program that the first argument names, or else the container's own.
    pub(crate) async fn exec(&self, exec: Exec) -> Result<Container, String> {
        let program = match self.programs.as_ref().zip(exec.args.first()) {
            Some((programs, command)) => programs.find(command).await?,
            None => None,
        };
        let started = self.application.exec(program, exec);
        started.map_err(|error| error.to_string())
    }
}

/// The writing end of a container's standard input.
pub(crate) struct Stdin {
    /// `None` once it was closed.
    writer: Mutex<Option<DuplexStream>>,
    /// The first client that leaves closes it.
    once: bool,
    /// The line discipline for client input, if the container has a terminal.
    pub(crate) terminal: Option<parking_lot::Mutex<Terminal>>,
}

impl Stdin {
    /// Creates an open stdin, and the container's end of it.
    pub(crate) fn open(once: bool, tty: bool) -> (Arc<Self>, Input) {
        let (writer, reader) = tokio::io::duplex(STDIN_BYTES_MAX);
        let input = match tty {
            true => Input::terminal(reader),
            false => Input::new(reader),
        };
        let stdin = Self {
            writer: Mutex::new(Some(writer)),
            once,
            terminal: Terminal::of(&input).map(parking_lot::Mutex::new),
        };
        (Arc::new(stdin), input)
    }

    /// Passes on what a client typed; waits until the container reads. `false` if it never will.
    pub(crate) async fn write(&self, bytes: &[u8]) -> bool {
        match &mut *self.writer.lock().await {
            Some(writer) => writer.write_all(bytes).await.is_ok(),
            None => false,
        }
    }

    /// Called when a client's input ends.
    pub(crate) async fn leave(&self) {
        if self.once {
            self.close().await;
        }
    }

    /// Closes the container's stdin.
    pub(crate) async fn close(&self) {
        self.writer.lock().await.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_client_or_the_containers_end_closes_it() {
        for (once, open_after) in [(true, false), (false, true)] {
            let (stdin, _input) = Stdin::open(once, false);
            assert!(stdin.write(b"one").await);
            stdin.leave().await;
            assert_eq!(stdin.write(b"two").await, open_after, "stdinOnce: {once}");
        }
        let (stdin, input) = Stdin::open(false, false);
        drop(input);
        assert!(!stdin.write(b"nobody reads").await);
    }
}
