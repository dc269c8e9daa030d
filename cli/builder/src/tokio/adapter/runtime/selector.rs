//! Edge-triggered readiness, as with epoll. A socket is watched again after an operation would block.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

pub use crate::host::Direction;
use crate::host::{self, Source};
use crate::sockets::{self, Registration};
use crate::{lookup, signals, watch};

/// Each tokio runtime has one.
#[derive(Clone, Copy, Debug)]
pub struct Selector {
    /// Never 0.
    pub id: usize,
}

impl Default for Selector {
    fn default() -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(1);
        Self {
            id: NEXT.fetch_add(1, Relaxed),
        }
    }
}

impl Selector {
    /// Replaces an earlier registration. `interests` is indexed by [`Direction`].
    pub fn register(self, fd: i32, token: usize, interests: [bool; 2]) -> io::Result<()> {
        let registration = Registration {
            selector: self.id,
            token,
            interests,
            queued: [false; 2],
        };
        set_registration(fd, Some(registration))?;
        watch::start(fd);
        Ok(())
    }

    pub fn deregister(self, fd: i32) -> io::Result<()> {
        set_registration(fd, None)
    }

    /// Fills `events` with tokens. Also wakes the tasks that wait for a signal or a name, and may then return none.
    pub fn select(self, events: &mut Vec<(usize, Direction)>, timeout: Option<Duration>) {
        events.clear();
        sockets::take_events(self.id, events);
        let timeout = if events.is_empty() {
            timeout
        } else {
            Some(Duration::ZERO)
        };
        for source in host::wait(timeout, events.capacity().max(1)) {
            match source {
                Source::Socket(fd, direction) => watch::reported(fd, direction),
                Source::Lookup(id) => lookup::reported(id),
                Source::Stopping => signals::reported(),
            }
        }
        sockets::take_events(self.id, events);
    }
}

fn set_registration(fd: i32, registration: Option<Registration>) -> io::Result<()> {
    let found = sockets::with(fd, |socket| {
        socket.registration = registration;
        socket.is_drained = false;
    });
    found.ok_or_else(|| io::Error::new(io::ErrorKind::Unsupported, "only sockets can be polled"))
}
