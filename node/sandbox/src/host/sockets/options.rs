//! Options of sockets. In the pod network there is nothing that they would change: no packets to keep alive,
//! no hops, and buffers whose size is the node's to choose. So they are kept, for those who read them back.

use rustix::io::Errno;

const SECOND: u64 = 1_000_000_000;

/// The options of one socket; those that it accepts begin with the same.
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
    /// What Linux begins with; the buffers are those of the pod network.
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
