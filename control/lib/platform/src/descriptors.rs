//! Lists and limits open files, and reserves file descriptors for the control plane.
//!
//! POSIX gives a new file the lowest free number. If applications keep no descriptor with one of the highest numbers,
//! those remain for the store, its peers and the logs, however many connections and files applications open. This
//! needs no count that a connection pool or a library could bypass.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::LINUX;

/// Has an entry for each open descriptor.
pub(crate) const DIRECTORY: &str = if LINUX { "/proc/self/fd" } else { "/dev/fd" };

/// `OPEN_MAX` of macOS. Its hard limit is infinite by default, but setrlimit(2) may reject a soft limit above this.
const MACOS_OPEN_MAX: u64 = 10_240;

/// The reserve is a quarter of the limit, and at most this.
const RESERVE_MAX: usize = 4096;

/// What a descriptor is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Guests' files, and connections from and to applications. They may not use the reserve.
    Application,
    /// Connections to the API of a server or node. They may use half of the reserve.
    Api,
}

/// How many files this process may have open.
pub fn limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX)
    })
}

/// Raises the soft limit on open files to the hard limit; on macOS, to at most 10,240. It is never lowered.
///
/// # Errors
/// The system's.
pub fn raise_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    let highest = if LINUX { u64::MAX } else { MACOS_OPEN_MAX };
    let target = limit.maximum.unwrap_or(u64::MAX).min(highest);
    if limit.current.is_some_and(|current| current < target) {
        limit.current = Some(target);
        setrlimit(Resource::Nofile, limit)?;
    }
    Ok(())
}

/// How many files this process has open, including the one that is needed to count them. Zero if that fails.
pub fn count() -> usize {
    std::fs::read_dir(DIRECTORY).map_or(0, Iterator::count)
}

/// The open descriptors of this process.
///
/// # Errors
/// The system's.
pub fn list() -> io::Result<Vec<RawFd>> {
    list_in(Path::new(DIRECTORY))
}

/// Closes the descriptors inherited from the parent, except the standard ones and `kept`. Some libraries, including that of
/// the store's log, do not set close-on-exec.
///
/// # Errors
/// The system's.
///
/// # Safety
/// The process must not have opened a file that it still uses.
#[allow(unsafe_code)] // see Safety
pub unsafe fn close_inherited(kept: &[RawFd]) -> io::Result<()> {
    for number in list()? {
        if number > 2 && !kept.contains(&number) {
            // SAFETY: the caller guarantees that nothing uses the descriptor.
            unsafe { rustix::io::close(number) };
        }
    }
    Ok(())
}

fn list_in(directory: &Path) -> io::Result<Vec<RawFd>> {
    let mut numbers: Vec<RawFd> = std::fs::read_dir(directory)?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    // The listing had a descriptor of its own, which is now closed.
    numbers.retain(|n| directory.join(n.to_string()).symlink_metadata().is_ok());
    Ok(numbers)
}

/// Checks a descriptor that was just opened. The caller closes one that is rejected.
///
/// # Errors
/// When it is reserved.
pub fn admit(descriptor: &impl AsRawFd, class: Class) -> io::Result<()> {
    let limit = limit();
    if usize::try_from(descriptor.as_raw_fd()).is_ok_and(|number| number < ceiling(limit, class)) {
        return Ok(());
    }
    let message = format!(
        "too many open files: the rest of the node's {limit} are reserved for the control plane"
    );
    Err(io::Error::new(io::ErrorKind::QuotaExceeded, message))
}

/// The lowest number that `class` may not use.
fn ceiling(limit: usize, class: Class) -> usize {
    let reserve = (limit / 4).min(RESERVE_MAX);
    match class {
        Class::Application => limit - reserve,
        Class::Api => limit - reserve / 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_descriptors_are_listed() {
        let file = tempfile::tempfile().unwrap();
        // Other tests take the lowest free numbers.
        let high = rustix::io::fcntl_dupfd_cloexec(&file, 200).unwrap();
        let number = high.as_raw_fd();
        let listed =
            || [DIRECTORY, "/dev/fd"].map(|dir| list_in(Path::new(dir)).unwrap().contains(&number));
        assert_eq!(listed(), [true; 2]);
        drop(high);
        assert_eq!(listed(), [false; 2]);
    }

    #[test]
    fn the_highest_numbers_are_reserved() {
        for (limit, application, api) in [(0, 0, 0), (1024, 768, 896), (524_288, 520_192, 522_240)]
        {
            assert_eq!(ceiling(limit, Class::Application), application);
            assert_eq!(ceiling(limit, Class::Api), api);
        }
        let last = i32::try_from(ceiling(limit(), Class::Application)).unwrap() - 1;
        assert!(admit(&last, Class::Application).is_ok());
        assert!(admit(&(last + 1), Class::Application).is_err());
        assert!(admit(&(last + 1), Class::Api).is_ok());
    }
}
