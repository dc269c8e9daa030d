//! The context of the results: the machine, its load, and how the binary was built.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct Facts {
    pub(crate) cpu: String,
    pub(crate) cores: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) kernel: String,
    /// The file system of the clusters' data, on which every write waits for an fsync.
    pub(crate) filesystem: String,
    /// Over the minute before the run.
    pub(crate) load_average: String,
    pub(crate) binary: PathBuf,
    pub(crate) profile: &'static str,
}

impl Facts {
    /// Values that cannot be determined are `unknown` or 0.
    pub(crate) fn gather(binary: &Path, scratch: &Path) -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let unknown = || "unknown".to_owned();
        Self {
            cpu: field(&read("/proc/cpuinfo"), "model name").unwrap_or_else(unknown),
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            memory_bytes: field(&read("/proc/meminfo"), "MemTotal")
                .and_then(|value| kibibytes(&value))
                .unwrap_or(0),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            filesystem: filesystem(&read("/proc/mounts"), scratch).unwrap_or_else(unknown),
            load_average: read("/proc/loadavg")
                .split_whitespace()
                .next()
                .map_or_else(unknown, str::to_owned),
            binary: binary.to_owned(),
            profile: profile(binary),
        }
    }
}

/// The child processes that a process's main thread has started, such as the node of a server or agent.
pub(crate) fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    list.split_whitespace().flat_map(str::parse).collect()
}

/// The resident memory of a process and its [`children`]. Pages that they share count for each.
pub(crate) fn resident_bytes(pid: u32) -> anyhow::Result<u64> {
    memory_bytes(pid, "status", "VmRSS")
}

/// The same with each shared page divided among its processes.
pub(crate) fn proportional_bytes(pid: u32) -> anyhow::Result<u64> {
    memory_bytes(pid, "smaps_rollup", "Pss")
}

fn memory_bytes(pid: u32, file: &str, name: &str) -> anyhow::Result<u64> {
    let of = |pid: u32| {
        let path = format!("/proc/{pid}/{file}");
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        field(&text, name)
            .and_then(|value| kibibytes(&value))
            .with_context(|| format!("{path} has no {name} in kB"))
    };
    // A child may have exited meanwhile.
    Ok(of(pid)? + children(pid).into_iter().flat_map(of).sum::<u64>())
}

/// The CPU time that a process has used, in hundredths of a second, the unit of Linux's /proc.
pub(crate) fn cpu_ticks(pid: u32) -> anyhow::Result<u64> {
    stat_sum(pid, CPU_FIELDS)
}

/// The same for the children that this process has waited for.
pub(crate) fn ended_children_ticks() -> anyhow::Result<u64> {
    stat_sum(std::process::id(), CHILDREN_CPU_FIELDS)
}

/// The minor and major page faults of a process.
pub(crate) fn page_faults(pid: u32) -> anyhow::Result<u64> {
    stat_sum(pid, FAULT_FIELDS)
}

/// User and system time, by their numbers in proc_pid_stat(5).
const CPU_FIELDS: [usize; 2] = [14, 15];
const CHILDREN_CPU_FIELDS: [usize; 2] = [16, 17];
const FAULT_FIELDS: [usize; 2] = [10, 12];

fn stat_sum(pid: u32, numbers: [usize; 2]) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/stat");
    let stat = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    sum_of_fields(&stat, numbers).with_context(|| format!("{path} has no fields {numbers:?}"))
}

/// Field 2 is the process name in parentheses, which may contain spaces.
fn sum_of_fields(stat: &str, numbers: [usize; 2]) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let value = |number: usize| rest.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    value(numbers[0])?.checked_add(value(numbers[1])?)
}

/// The first `name: value` of the files of /proc.
pub(crate) fn field(text: &str, name: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let (found, value) = line.split_once(':')?;
        (found.trim() == name).then(|| value.trim().to_owned())
    })
}

fn kibibytes(value: &str) -> Option<u64> {
    let number: u64 = value.strip_suffix("kB")?.trim().parse().ok()?;
    number.checked_mul(1024)
}

/// The type of the mount that holds `path`: the longest mount point above it.
fn filesystem(mounts: &str, path: &Path) -> Option<String> {
    let mounts = mounts.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip(1);
        Some((words.next()?, words.next()?))
    });
    mounts
        .filter(|(point, _)| path.starts_with(point))
        // Of equal ones the last, which was mounted over the others.
        .max_by_key(|(point, _)| point.len())
        .map(|(_, kind)| kind.to_owned())
}

/// Cargo's folder says how it was built; the binary itself does not.
fn profile(binary: &Path) -> &'static str {
    let folder = binary.parent().and_then(Path::file_name);
    match folder.and_then(|name| name.to_str()) {
        Some("release") => "release",
        Some("debug") => "dev",
        _ => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_proc_are_found() {
        let check = |text, name, expect: Option<&str>| {
            assert_eq!(field(text, name).as_deref(), expect, "{name}");
        };
        check("VmHWM:\t 9 kB\nVmRSS:\t 8 kB\n", "VmRSS", Some("8 kB"));
        check(
            "model name\t: A: B\nmodel name: C",
            "model name",
            Some("A: B"),
        );
        check("VmRSSx: 1", "VmRSS", None);
        assert_eq!(kibibytes("8 kB"), Some(8192));
        assert_eq!(kibibytes("8"), None);
    }

    #[test]
    fn the_time_and_the_page_faults_of_a_process_are_found() {
        let stat = "7 (a ) b) S 1 7 7 0 -1 4194560 100 9 5 9 31 11 0 0 20 0 9 0 5 1 1";
        assert_eq!(sum_of_fields(stat, CPU_FIELDS), Some(42));
        assert_eq!(sum_of_fields(stat, FAULT_FIELDS), Some(105));
        assert_eq!(sum_of_fields("7 (a) S 1", CPU_FIELDS), None);
    }

    #[test]
    fn the_innermost_mount_counts() {
        let mounts = "a / ext4 rw 0 0\nb /tmp tmpfs rw 0 0\nc /tm xfs rw 0 0\n";
        let check = |path: &str, expect: &str| {
            assert_eq!(filesystem(mounts, Path::new(path)).as_deref(), Some(expect));
        };
        check("/tmp/x", "tmpfs");
        check("/var", "ext4");
    }
}
