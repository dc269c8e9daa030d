//! Asks the host to report when a socket is ready.
//!
//! libc owns the pollables, and the layout of its tables changes between releases. Its `poll`
//! passes them to the generated binding `poll_poll`, where they can be intercepted.

use std::sync::Mutex;

use crate::host::{self, Direction, List, Source, lock};
use crate::libc::{self, POLLIN, POLLOUT, PollFd};
use crate::sockets;

/// `Some` while a call of `poll` is intercepted; then with its first pollable.
static INTERCEPTED: Mutex<Option<Option<u32>>> = Mutex::new(None);

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_poll_poll(pollables: &List<u32>, ready: *mut List<u32>) {
    // SAFETY: libc passes a valid list, and a place for the result.
    unsafe {
        match &mut *lock(&INTERCEPTED) {
            Some(first) => {
                *first = (pollables.length > 0).then(|| *pollables.items);
                ready.write(List::default());
            }
            None => libc::__real_poll_poll(pollables, ready),
        }
    }
}

/// Whether `poll` reports neither an event nor an error.
fn is_pending(fd: i32, direction: Direction, milliseconds: i32) -> bool {
    let events = [POLLIN, POLLOUT][direction as usize];
    let mut entry = PollFd {
        fd,
        events,
        revents: 0,
    };
    // SAFETY: there is one entry.
    unsafe { libc::poll(&raw mut entry, 1, milliseconds) == 0 }
}

/// Arranges one event for a registered socket. Keeps `errno`.
pub fn arm(fd: i32, direction: Direction) {
    if sockets::with(fd, |socket| socket.registration.is_some()) != Some(true) {
        return;
    }
    let errno = libc::errno();
    *lock(&INTERCEPTED) = Some(None);
    let is_pending = is_pending(fd, direction, -1);
    let pollable = lock(&INTERCEPTED).take().flatten();
    match pollable {
        Some(pollable) if is_pending => host::watch(pollable, Source::Socket(fd, direction)),
        // The next operation reports the state.
        _ => sockets::queue_event(fd, direction),
    }
    libc::fail(errno);
}

/// Arranges the first events of a socket.
pub fn start(fd: i32) {
    if sockets::with(fd, |socket| socket.is_connecting) == Some(true) {
        return arm(fd, Direction::Write);
    }
    sockets::queue_event(fd, Direction::Write);
    match sockets::with(fd, |socket| socket.peeked.is_empty()) {
        Some(false) => sockets::queue_event(fd, Direction::Read),
        _ => arm(fd, Direction::Read),
    }
}

/// Handles a report of the host.
pub fn reported(fd: i32, direction: Direction) {
    if sockets::with(fd, |socket| socket.is_connecting) != Some(true) {
        return sockets::queue_event(fd, direction);
    }
    // libc completes a connection only in `poll`.
    let is_connecting = is_pending(fd, Direction::Write, 0);
    sockets::with(fd, |socket| socket.is_connecting = is_connecting);
    start(fd);
}
