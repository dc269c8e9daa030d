//! Isolation of a process that needs some files and the network from the other processes of its user.
//!
//! As in [`confinement`](crate::confinement), each restriction applies to the calling thread and to the threads and processes
//! that it starts later, and cannot be lifted. macOS has none.

use std::io;
use std::path::PathBuf;

/// What a process may do at and below a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read the names in directories.
    List,
    /// Also read and execute files.
    Read,
    /// Also create, change, move and remove them.
    Write,
}

/// Access to the file or directory that is at `path` now. A file that replaces it later is not covered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// A path that does not exist is skipped.
    pub path: PathBuf,
    /// What is allowed.
    pub access: Access,
}

/// The kernel's interfaces that a node reads, and the running program, which it starts again as its compiler.
pub fn system_rules() -> Vec<Rule> {
    // The compiler raises its own out-of-memory score. Root could change the kernel's settings there.
    let processes = match rustix::process::geteuid().is_root() {
        true => Access::Read,
        false => Access::Write,
    };
    let rules = [
        ("/proc".into(), processes),
        ("/sys".into(), Access::Read),
        ("/dev/null".into(), Access::Write),
        ("/dev/urandom".into(), Access::Read),
        (crate::process::executable(), Access::Read),
    ];
    rules.map(|(path, access)| Rule { path, access }).into()
}

/// The directories that [`system_rules`] decides on. A rule for all of them would expose disks and the kernel's settings.
pub const SYSTEM_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Denies all access to files but `rules`, and to the memory and descriptors of other processes, with Landlock. From Linux
/// 6.12 it also denies signals to them. Gives up capabilities as [`restrict_system_calls`] does, since some bypass Landlock.
///
/// # Errors
/// Before Linux 5.19, whose Landlock would deny moving files between directories, or if Landlock is disabled.
pub fn restrict_files(rules: &[Rule]) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return linux::drop_capabilities()
        .and_then(|()| linux::landlock(rules).map_err(io::Error::other));
    #[cfg(not(target_os = "linux"))]
    {
        let _ = rules;
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Gives up the capabilities that are not about files or low ports. Denies with seccomp the system calls that reach into other
/// processes or the kernel, and connections to Unix sockets, through which local services would act for this user.
///
/// # Errors
/// If seccomp is not available.
pub fn restrict_system_calls() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return linux::drop_capabilities().and_then(|()| linux::seccomp().map_err(io::Error::other));
    #[cfg(not(target_os = "linux"))]
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
mod linux {
    use std::collections::BTreeMap;
    use std::io;

    use landlock::{
        ABI, Access as _, AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr,
        RulesetCreatedAttr, RulesetError, Scope, path_beneath_rules,
    };
    use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
    use seccompiler::{
        BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
        SeccompRule,
    };

    use super::{Access, Rule};

    /// Denied with any arguments.
    const DENIED: &[i64] = &[
        libc::SYS_add_key,
        libc::SYS_bpf,
        libc::SYS_io_uring_setup,
        libc::SYS_kcmp,
        libc::SYS_keyctl,
        libc::SYS_open_by_handle_at,
        libc::SYS_perf_event_open,
        libc::SYS_pidfd_getfd,
        libc::SYS_process_vm_readv,
        libc::SYS_process_vm_writev,
        libc::SYS_ptrace,
        libc::SYS_request_key,
        libc::SYS_setns,
        libc::SYS_unshare,
        libc::SYS_userfaultfd,
    ];
    /// A process on x86-64 can also make each call by its number in the x32 ABI, which has this bit.
    const X32: i64 = 0x4000_0000;
    /// The x32 numbers of ioctl, ptrace, process_vm_readv and process_vm_writev, which differ in more than that bit.
    const X32_DENIED: [i64; 4] = [514, 521, 539, 540];

    pub(super) fn landlock(rules: &[Rule]) -> Result<(), RulesetError> {
        let abi = ABI::V6;
        let mut ruleset = Ruleset::default()
            .set_compatibility(CompatLevel::HardRequirement)
            .handle_access(AccessFs::from_all(ABI::V2))?
            .set_compatibility(CompatLevel::BestEffort)
            .handle_access(AccessFs::from_all(abi))?
            .scope(Scope::from_all(abi))?
            .create()?;
        for rule in rules {
            let access = match rule.access {
                Access::List => AccessFs::ReadDir.into(),
                Access::Read => AccessFs::from_read(abi),
                Access::Write => AccessFs::from_all(abi),
            };
            ruleset = ruleset.add_rules(path_beneath_rules([&rule.path], access))?;
        }
        ruleset.restrict_self().map(drop)
    }

    pub(super) fn drop_capabilities() -> io::Result<()> {
        let kept = CapabilitySet::CHOWN
            | CapabilitySet::DAC_OVERRIDE
            | CapabilitySet::FOWNER
            | CapabilitySet::FSETID
            | CapabilitySet::NET_BIND_SERVICE;
        let mut sets = capabilities(None)?;
        sets.effective &= kept;
        sets.permitted &= kept;
        sets.inheritable &= kept;
        Ok(set_capabilities(None, sets)?)
    }

    pub(super) fn seccomp() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let equal = |argument, value| {
            SeccompCondition::new(argument, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, value)
                .and_then(|condition| SeccompRule::new(vec![condition]))
        };
        let mut rules: BTreeMap<_, _> = DENIED.iter().map(|call| (*call, Vec::new())).collect();
        rules.insert(libc::SYS_socket, vec![equal(0, libc::AF_UNIX as u64)?]);
        // These type into the terminal that the process shares with its user's shell.
        #[allow(clippy::unnecessary_cast)] // the type depends on the C library
        let typing = [libc::TIOCSTI as u64, libc::TIOCLINUX as u64];
        let typing = vec![equal(1, typing[0])?, equal(1, typing[1])?];
        rules.insert(libc::SYS_ioctl, typing);
        if cfg!(target_arch = "x86_64") {
            let calls: Vec<_> = rules.keys().copied().chain(X32_DENIED).collect();
            rules.extend(calls.into_iter().map(|call| (call | X32, Vec::new())));
        }
        let denied = SeccompAction::Errno(libc::EPERM as u32);
        let architecture = std::env::consts::ARCH.try_into()?;
        let filter = SeccompFilter::new(rules, SeccompAction::Allow, denied, architecture)?;
        Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::process::{Command, Stdio};
    use std::{fs, thread};

    use super::*;

    /// The operations that succeed in a thread that has called `restrict` with a readable and a writable directory.
    #[allow(unsafe_code)] // see SAFETY
    fn possible_after(restrict: fn(&[Rule])) -> String {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["denied", "read", "write"].map(|name| root.path().join(name));
        for dir in &dirs {
            fs::create_dir_all(dir.join("below")).unwrap();
            fs::write(dir.join("file"), "x").unwrap();
        }
        let [denied, read, write] = dirs;
        let _service = UnixListener::bind(write.join("socket")).unwrap();
        let mut other = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = other.id();
        let attempts = thread::spawn(move || {
            let mut rules = system_rules();
            let own = [(read.clone(), Access::Read), (write.clone(), Access::Write)];
            rules.extend(own.map(|(path, access)| Rule { path, access }));
            restrict(&rules);
            let opens = |file| fs::File::open(format!("/proc/{pid}/{file}")).is_ok();
            let moved = fs::rename(write.join("file"), write.join("below/file"));
            let outcomes = [
                ("read", fs::read(read.join("file")).is_ok()),
                ("move", moved.is_ok()),
                ("secret", fs::read(denied.join("file")).is_ok()),
                (
                    "link",
                    fs::hard_link(denied.join("file"), write.join("link")).is_ok(),
                ),
                ("overwrite", fs::write(read.join("file"), "").is_ok()),
                ("memory", opens("mem") || opens("environ")),
                ("service", UnixStream::connect(write.join("socket")).is_ok()),
                // SAFETY: this request takes no pointers, and does not stop the process.
                (
                    "trace",
                    unsafe { libc::ptrace(libc::PTRACE_SEIZE, pid, 0usize, 0usize) } == 0,
                ),
            ];
            let possible = outcomes.into_iter().filter(|o| o.1).map(|o| o.0);
            possible.collect::<Vec<_>>().join(" ")
        });
        let possible = attempts.join().unwrap();
        other.kill().unwrap();
        other.wait().unwrap();
        possible
    }

    #[test]
    fn each_restriction_denies_its_operations() {
        let all = "read move secret link overwrite memory service trace";
        assert_eq!(possible_after(|_| {}), all);
        let files = possible_after(|rules| restrict_files(rules).unwrap());
        assert_eq!(files, "read move service");
        let calls = possible_after(|_| restrict_system_calls().unwrap());
        assert!(
            calls.starts_with("read move secret link overwrite"),
            "{calls}"
        );
        assert!(
            !calls.contains("service") && !calls.contains("trace"),
            "{calls}"
        );
    }
}
