//! Clocks that the standard library lacks.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Time since boot, including time spent suspended. Linux excludes suspension from its monotonic clock; macOS does not.
pub fn since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;
    read(CLOCK)
}

/// CPU time of the calling thread.
pub fn thread_cpu_time() -> Duration {
    read(ClockId::ThreadCPUTime)
}

/// CPU time of all threads of this process.
pub(crate) fn process_cpu_time() -> Duration {
    read(ClockId::ProcessCPUTime)
}

#[inline]
fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleeping_advances_the_boot_clock_but_uses_no_cpu_time() {
        let pause = Duration::from_millis(50);
        let (boot, cpu) = (since_boot(), thread_cpu_time());
        std::thread::sleep(pause);
        assert!(since_boot() - boot >= pause);
        assert!(thread_cpu_time() - cpu < pause);
    }
}
