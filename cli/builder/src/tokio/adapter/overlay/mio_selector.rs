//! mio's selector, over the runtime's.

use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

use euston_runtime::selector::{self, Direction};

use crate::{Interest, Token};

#[derive(Debug)]
pub struct Selector(selector::Selector);

impl Selector {
    pub fn new() -> io::Result<Self> {
        Ok(Self(selector::Selector::default()))
    }

    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self(self.0))
    }

    pub fn id(&self) -> usize {
        self.0.id
    }

    pub fn select(&self, events: &mut Events, timeout: Option<Duration>) -> io::Result<()> {
        self.0.select(events, timeout);
        Ok(())
    }

    pub fn register(&self, fd: RawFd, token: Token, interests: Interest) -> io::Result<()> {
        let interests = [interests.is_readable(), interests.is_writable()];
        self.0.register(fd, token.0, interests)
    }

    pub fn reregister(&self, fd: RawFd, token: Token, interests: Interest) -> io::Result<()> {
        self.register(fd, token, interests)
    }

    pub fn deregister(&self, fd: RawFd) -> io::Result<()> {
        self.0.deregister(fd)
    }
}

pub type Event = (usize, Direction);
pub type Events = Vec<Event>;

pub mod event {
    use std::fmt;

    use super::{Direction, Event, Token};

    pub fn token(event: &Event) -> Token {
        Token(event.0)
    }

    pub fn is_readable(event: &Event) -> bool {
        event.1 == Direction::Read
    }

    pub fn is_writable(event: &Event) -> bool {
        event.1 == Direction::Write
    }

    /// mio defines the other flags as hints. The next read or write reports the state.
    pub fn is_error(_: &Event) -> bool {
        false
    }
    pub use self::{
        is_error as is_aio, is_error as is_lio, is_error as is_priority,
        is_error as is_read_closed, is_error as is_write_closed,
    };

    pub fn debug_details(f: &mut fmt::Formatter<'_>, event: &Event) -> fmt::Result {
        write!(f, "{event:?}")
    }
}

cfg_io_source! {
    mod stateless_io_source;
    pub(crate) use stateless_io_source::IoSourceState;
}
