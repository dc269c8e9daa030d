//! Settings and resource usage of this process and its threads.

use std::ffi::CStr;
use std::io;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use crate::procfs::{field, read, ticks};
use crate::{LINUX, clock};

/// Whether `RLIMIT_DATA` limits all writable private memory. macOS does not apply it to memory mappings.
pub const HAS_MEMORY_LIMIT: bool = LINUX;

/// An absolute path that starts the running program again.
///
/// On Linux it names the running binary even after an upgrade has replaced the file. On macOS it names the new file,
/// and is empty if there is none.
pub fn executable() -> PathBuf {
    if LINUX {
        return PathBuf::from("/proc/self/exe");
    }
    let path = std::env::current_exe().and_then(std::fs::canonicalize);
    path.unwrap_or_default()
}

/// Disables transparent huge pages for this process, if the kernel allows it. macOS has none.
pub fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Sets the nice value of the calling thread, if the kernel allows it.
///
/// Does nothing on macOS, where a nice value applies to the whole process.
pub fn set_thread_niceness(niceness: i32) {
    if LINUX {
        let _ = rustix::process::setpriority_process(None, niceness);
    }
}

/// Sets the name that `ps` and `top` show. Call it on the main thread. Does nothing on macOS.
pub fn set_name(name: &CStr) {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(name);
    #[cfg(not(target_os = "linux"))]
    let _ = name;
}

/// Makes this process the first choice of the out-of-memory killer, if the kernel allows it. Does nothing on macOS.
pub fn maximize_oom_score() {
    if LINUX {
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    }
}

/// Terminates this process when its parent exits. On macOS a thread polls for that, once a second.
///
/// # Errors
/// The system's.
pub fn exit_with_parent() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, set_parent_process_death_signal};
        Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
    }
    #[cfg(not(target_os = "linux"))]
    {
        use std::os::unix::process::parent_id;
        let parent = parent_id();
        let watch = move || {
            while parent_id() == parent {
                std::thread::sleep(Duration::from_secs(1));
            }
            std::process::exit(1)
        };
        std::thread::Builder::new().spawn(watch).map(drop)
    }
}

/// Ignores SIGHUP until a handler is installed. Unlike a handler, this lasts across `exec`.
#[allow(unsafe_code)] // see SAFETY
pub fn ignore_hangup() {
    // SAFETY: ignoring a signal runs no code.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}

/// Overwrites the value of `flag` in this process's command line, which every process can read, if that value is `secret`.
/// [`std::env::args`] returns the changed value afterwards. Does nothing on macOS.
///
/// # Errors
/// The system's.
pub fn hide_argument(flag: &str, secret: &str) -> io::Result<()> {
    use std::os::unix::fs::FileExt;
    if !LINUX {
        return Ok(());
    }
    // Field 48 of proc_pid_stat(5) is the address of the command line.
    let stat = read("/proc/self/stat");
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let address = after_name.split_whitespace().nth(48 - 3);
    let address = address.and_then(|address| address.parse::<u64>().ok());
    let address = address.ok_or(io::ErrorKind::InvalidData)?;
    let line = std::fs::read("/proc/self/cmdline")?;
    for separator in ['\0', '='] {
        let pattern = format!("\0{flag}{separator}{secret}\0");
        let mut windows = line.windows(pattern.len());
        if let Some(start) = windows.position(|window| window == pattern.as_bytes()) {
            let memory = std::fs::File::options().write(true).open("/proc/self/mem");
            let at = address + (start + flag.len() + 2) as u64;
            memory?.write_all_at(&vec![b'x'; secret.len()], at)?;
        }
    }
    Ok(())
}

/// Whether a thread of the process is running, or waits for a CPU, a disk or a debugger. True if that is unknown, as on macOS.
pub fn is_busy(pid: i32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{pid}/task")) else {
        return true;
    };
    threads.flatten().any(|thread| {
        let stat = read(thread.path().join("stat"));
        let state = stat.rsplit_once(") ").map_or("", |(_, rest)| rest);
        state.starts_with(['R', 'D', 't'])
    })
}

/// Resource usage of this process. macOS reports only the CPU time; the other fields are zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// User and system time.
    pub cpu_time: Duration,
    /// Resident set size.
    pub resident_bytes: u64,
    /// Start time, since the Unix epoch.
    pub started: Duration,
}

impl Usage {
    /// Reads the current values.
    pub fn read() -> Self {
        if !LINUX {
            return Self {
                cpu_time: clock::process_cpu_time(),
                ..Self::default()
            };
        }
        let [stat, status, machine] =
            ["/proc/self/stat", "/proc/self/status", "/proc/stat"].map(read);
        let mut usage = Self::parse(&stat, &status, &machine);
        if machine.is_empty() {
            // Constant, because a change of the start time is read as a restart.
            static BOOT: LazyLock<Duration> = LazyLock::new(|| {
                let now = UNIX_EPOCH.elapsed().unwrap_or_default();
                now.saturating_sub(clock::since_boot())
            });
            usage.started += *BOOT;
        }
        usage
    }

    /// Parses proc_pid_stat(5), proc_pid_status(5) and proc_stat(5).
    fn parse(stat: &str, status: &str, machine: &str) -> Self {
        // Fields are numbered from 1. The second is the program's name in parentheses, and may contain any character.
        let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
        let time = |number: usize| {
            let count = after_name.split_whitespace().nth(number - 3);
            ticks(count.and_then(|count| count.parse().ok()).unwrap_or(0))
        };
        let boot = Duration::from_secs(field(machine, "btime").unwrap_or(0));
        Self {
            cpu_time: time(14) + time(15),
            resident_bytes: field(status, "VmRSS:").unwrap_or(0).saturating_mul(1024),
            started: boot.saturating_add(time(22)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_parsed_from_proc() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4 5 0 0 0 250 50 0 0 20 0 9 0 1234 1 1";
        let expect = Usage {
            cpu_time: Duration::from_secs(3),
            resident_bytes: 2048,
            started: Duration::from_millis(1_700_000_012_340),
        };
        let machine = "cpu 1\nbtime 1700000000\n";
        assert_eq!(Usage::parse(stat, "VmRSS:\t 2 kB\n", machine), expect);
        for malformed in ["", "7 (a", "7 (a) S"] {
            assert_eq!(Usage::parse(malformed, "", ""), Usage::default());
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_process_has_memory_and_a_start_time() {
        let usage = Usage::read();
        assert!(usage.resident_bytes > 1 << 20, "{usage:?}");
        assert!(usage.started.as_secs() > 1_000_000_000, "{usage:?}");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn niceness_applies_to_the_calling_thread_only() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let before = niceness();
        let other = std::thread::spawn(move || {
            set_thread_niceness(19);
            niceness()
        });
        assert_eq!((other.join().unwrap(), niceness()), (19, before));
    }
}
