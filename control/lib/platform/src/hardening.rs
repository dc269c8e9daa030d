//! Detects restrictions that a service manager or a security module has put on this process. macOS reports none.

use std::io;

use crate::LINUX;
use crate::procfs::read;

/// Checks that written memory can be made executable, which `MemoryDenyWriteExecute=` and SELinux can deny.
///
/// # Errors
/// The system's.
#[allow(unsafe_code)] // see SAFETY
pub fn check_executable_memory() -> io::Result<()> {
    let writable = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new page, at an address that the kernel chooses, which only these calls use.
    unsafe {
        let page = libc::mmap(std::ptr::null_mut(), 1, writable, flags, -1, 0);
        if page == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let outcome = match libc::mprotect(page, 1, libc::PROT_READ | libc::PROT_EXEC) {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        };
        libc::munmap(page, 1);
        outcome
    }
}

/// Whether the machine's memory and CPU usage cannot be read, as with `ProcSubset=pid`.
pub fn hides_machine_usage() -> bool {
    LINUX && read("/proc/meminfo").is_empty()
}

/// The system calls for which a seccomp filter kills this process, among those that Euston uses and common filters omit.
pub fn fatal_system_calls() -> Vec<&'static str> {
    #[cfg(target_os = "linux")]
    if crate::procfs::field(&read("/proc/thread-self/status"), "Seccomp:") != Some(0) {
        let calls = [
            ("seccomp", libc::SYS_seccomp),
            ("landlock_create_ruleset", libc::SYS_landlock_create_ruleset),
            ("landlock_add_rule", libc::SYS_landlock_add_rule),
            ("landlock_restrict_self", libc::SYS_landlock_restrict_self),
            ("capset", libc::SYS_capset),
            ("setpriority", libc::SYS_setpriority),
        ];
        let fatal = calls.into_iter().filter(|(_, number)| is_fatal(*number));
        return fatal.map(|(name, _)| name).collect();
    }
    Vec::new()
}

/// Makes the call with invalid arguments in a child process, because a process cannot read its filter.
#[cfg(target_os = "linux")]
#[allow(unsafe_code)] // see SAFETY
fn is_fatal(number: libc::c_long) -> bool {
    use rustix::process::{Pid, WaitOptions, waitpid};
    // SAFETY: the child makes only async-signal-safe calls, and the kernel rejects these arguments.
    let child = unsafe {
        let child = libc::fork();
        if child == 0 {
            libc::prctl(libc::PR_SET_DUMPABLE, 0usize);
            libc::syscall(number, -1isize, -1isize, -1isize, -1isize);
            libc::_exit(0);
        }
        child
    };
    let Some(child) = Pid::from_raw(child.max(0)) else {
        return false;
    };
    let ended = rustix::io::retry_on_intr(|| waitpid(Some(child), WaitOptions::empty()));
    matches!(ended, Ok(Some((_, status))) if status.terminating_signal() == Some(libc::SIGSYS))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

    use super::*;

    fn filtered<T: Send + 'static>(call: i64, action: SeccompAction, probe: fn() -> T) -> T {
        let (rules, machine) = ([(call, Vec::new())], std::env::consts::ARCH.try_into());
        let filter =
            SeccompFilter::new(rules.into(), SeccompAction::Allow, action, machine.unwrap());
        let program = BpfProgram::try_from(filter.unwrap()).unwrap();
        let thread = std::thread::spawn(move || {
            seccompiler::apply_filter(&program).unwrap();
            probe()
        });
        thread.join().unwrap()
    }

    #[test]
    fn only_calls_that_kill_are_fatal() {
        let fatal = |action| filtered(libc::SYS_landlock_add_rule, action, fatal_system_calls);
        assert_eq!(fatal(SeccompAction::KillProcess), ["landlock_add_rule"]);
        assert_eq!(fatal(SeccompAction::Errno(1)), [""; 0]);
    }

    #[test]
    fn a_denial_of_executable_memory_is_detected() {
        check_executable_memory().unwrap();
        let denied = filtered(
            libc::SYS_mprotect,
            SeccompAction::Errno(1),
            check_executable_memory,
        );
        assert_eq!(denied.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }
}
