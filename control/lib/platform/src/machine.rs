//! Identity and CPU usage of the machine.

use std::time::Duration;

use crate::clock;
use crate::procfs::{read, ticks};

/// The kernel's release, as `uname -r` prints it.
pub fn kernel_version() -> String {
    let system = rustix::system::uname();
    system.release().to_string_lossy().into_owned()
}

/// An identifier that changes on each boot. Empty on macOS.
pub fn boot_id() -> String {
    read("/proc/sys/kernel/random/boot_id").trim().to_owned()
}

/// The identifier of machine-id(5). Empty on macOS.
pub fn machine_id() -> String {
    read("/etc/machine-id").trim().to_owned()
}

/// The most memory mappings that a process may have (`vm.max_map_count`). `None` on macOS.
pub fn max_map_count() -> Option<u64> {
    read("/proc/sys/vm/max_map_count").trim().parse().ok()
}

/// Busy time of all CPUs since boot. Without `/proc/stat`, as on macOS, only the CPU time of this process.
pub fn cpu_time() -> Duration {
    match read("/proc/stat").as_str() {
        "" => clock::process_cpu_time(),
        stat => busy_time(stat),
    }
}

/// Parses proc_stat(5). Guest time is already part of `user`, and steal time belongs to another machine.
fn busy_time(stat: &str) -> Duration {
    const USER_NICE_SYSTEM_IRQ_SOFTIRQ: [usize; 5] = [0, 1, 2, 5, 6];
    let cpus = stat.lines().next().and_then(|l| l.strip_prefix("cpu "));
    let field = |at| cpus?.split_whitespace().nth(at)?.parse().ok();
    let counts = USER_NICE_SYSTEM_IRQ_SOFTIRQ.into_iter().filter_map(field);
    ticks(counts.fold(0, u64::saturating_add))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_steal_and_guest_time_are_not_counted() {
        let stat = "cpu  10 20 30 4000 500 6 7 80 9 1\ncpu0 1 1 1 1\n";
        assert_eq!(busy_time(stat), Duration::from_millis(730));
        for malformed in ["", "cpu", "cpu x"] {
            assert_eq!(busy_time(malformed), Duration::ZERO);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_kernel_version_is_the_one_in_proc() {
        assert_eq!(kernel_version(), read("/proc/sys/kernel/osrelease").trim());
    }
}
