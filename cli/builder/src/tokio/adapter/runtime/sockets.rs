//! The state of each socket that libc does not expose, and the events that selectors have yet to return.

use std::sync::Mutex;

use crate::host::{Direction, lock};

#[derive(Default)]
pub struct Socket {
    pub is_stream: bool,
    pub is_nonblocking: bool,
    pub is_connecting: bool,
    /// The last read was short, and the host has reported no data since.
    pub is_drained: bool,
    /// Received for `MSG_PEEK`, and not yet consumed.
    pub peeked: Vec<u8>,
    pub registration: Option<Registration>,
}

#[derive(Clone, Copy)]
pub struct Registration {
    pub selector: usize,
    pub token: usize,
    /// By [`Direction`].
    pub interests: [bool; 2],
    /// By [`Direction`]: whether the event is in [`QUEUE`].
    pub queued: [bool; 2],
}

/// By descriptor.
static SOCKETS: Mutex<Vec<Option<Socket>>> = Mutex::new(Vec::new());
static QUEUE: Mutex<Vec<(i32, Direction)>> = Mutex::new(Vec::new());

/// Does nothing for the result of a failed call.
pub fn set(fd: i32, socket: Option<Socket>) {
    let Ok(index) = usize::try_from(fd) else {
        return;
    };
    let mut sockets = lock(&SOCKETS);
    if sockets.len() <= index {
        sockets.resize_with(index + 1, || None);
    }
    sockets[index] = socket;
}

/// `None` if `fd` is no socket. `action` must not call libc.
pub fn with<T>(fd: i32, action: impl FnOnce(&mut Socket) -> T) -> Option<T> {
    let mut sockets = lock(&SOCKETS);
    sockets
        .get_mut(usize::try_from(fd).ok()?)?
        .as_mut()
        .map(action)
}

pub fn contains(fd: i32) -> bool {
    with(fd, |_| ()).is_some()
}

pub fn queue_event(fd: i32, direction: Direction) {
    with(fd, |socket| {
        socket.is_drained &= direction != Direction::Read;
        if let Some(registration) = &mut socket.registration
            && registration.interests[direction as usize]
            && !std::mem::replace(&mut registration.queued[direction as usize], true)
        {
            lock(&QUEUE).push((fd, direction));
        }
    });
}

/// Moves a selector's tokens into the spare capacity of `events`.
pub fn take_events(selector: usize, events: &mut Vec<(usize, Direction)>) {
    lock(&QUEUE).retain(|&(fd, direction)| {
        let remains = with(fd, |socket| {
            let Some(registration) = &mut socket.registration else {
                return false;
            };
            let queued = &mut registration.queued[direction as usize];
            if *queued && registration.selector == selector && events.len() < events.capacity() {
                events.push((registration.token, direction));
                *queued = false;
            }
            *queued
        });
        remains == Some(true)
    });
}
