//! Reserves file descriptors for the control plane.
//!
//! POSIX gives a new file the lowest free number. If applications keep no descriptor with one of the highest numbers,
//! those remain for the store, its peers and the logs, however many connections and files applications open. This
//! needs no count that a connection pool or a library could bypass.

use std::io;
use std::os::fd::AsRawFd;

use rustix::process::{Resource, getrlimit};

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
