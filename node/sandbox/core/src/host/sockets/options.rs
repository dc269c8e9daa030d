//! Socket options. They have no effect: the pod network has no keep-alive packets or hops, and the
//! node chooses the buffer sizes. They are stored so that guests can read them back.

use rustix::io::Errno;

const SECOND: u64 = 1_000_000_000;

/// The options of one socket. Accepted sockets inherit them.
#[derive(Debug, Clone)]
pub(super) struct Options {
    pub(super) keep_alive: bool,
    /// Nanoseconds.
    pub(super) idle_time: u64,
    /// Nanoseconds.
    pub(super) interval: u64,
    pub(super) count: u32,
    pub(super) hop_limit: u8,
    pub(super) receive_buffer: u64,
    pub(super) send_buffer: u64,
}

impl Default for Options {
    /// Linux's defaults, with the buffer sizes of the pod network.
    fn default() -> Self {
        Self {
            keep_alive: false,
            idle_time: 7_200 * SECOND,
            interval: 75 * SECOND,
            count: 9,
            hop_limit: 64,
            receive_buffer: 64 << 10,
            send_buffer: 64 << 10,
        }
    }
}

/// Sets an option that cannot be 0.
pub(super) fn set<T: Default + PartialEq>(option: &mut T, value: T) -> Result<(), Errno> {
    if value == T::default() {
        return Err(Errno::INVAL);
    }
    *option = value;
    Ok(())
}
