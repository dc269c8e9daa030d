//! The memory and CPU that this process may use: the machine's, within the limits of its cgroup and the cgroup's
//! ancestors. systemd's `MemoryMax=`, `MemoryHigh=` and `CPUQuota=` set such limits.
//!
//! Sources: cgroups(7), proc_pid_mountinfo(5), and the kernel's `admin-guide/cgroup-v2` and `cgroup-v1/memory`.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::LINUX;
use crate::procfs::{field, read};

/// Assumed if the size of memory cannot be determined.
const MEMORY_DEFAULT: u64 = 2 << 30;

/// A process stays in its cgroup; the limits can change, and are read on each call.
static MEMORY: LazyLock<Vec<PathBuf>> = LazyLock::new(|| own_cgroups("memory"));

/// Bytes of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// The most that the process may use.
    pub capacity: u64,
    /// What is free, or holds a file cache that the kernel can reclaim.
    pub available: u64,
}

impl Memory {
    /// Reads the current values. On macOS all physical memory is reported as available.
    pub fn read() -> Self {
        if LINUX {
            return Self::within(&read("/proc/meminfo"), &MEMORY);
        }
        let capacity = physical_memory().unwrap_or(MEMORY_DEFAULT);
        Self {
            capacity,
            available: capacity,
        }
    }

    /// What optional work may take. It leaves an eighth of the capacity, and at least 256 MiB, for the process to grow.
    pub fn spare(self) -> u64 {
        let reserve = (self.capacity / 8).max(256 << 20);
        self.available.saturating_sub(reserve)
    }

    fn within(meminfo: &str, cgroups: &[PathBuf]) -> Self {
        let bytes = |name| field(meminfo, name).map(|kib| kib.saturating_mul(1024));
        let capacity = bytes("MemTotal:").or_else(physical_memory);
        let capacity = capacity.unwrap_or(MEMORY_DEFAULT);
        // Without the file, only this cgroup's usage is known: sysinfo(2) counts the file cache as used.
        let unused = || capacity.saturating_sub(cgroups.first().map_or(0, |own| used_by(own)));
        let machine = Self {
            capacity,
            available: bytes("MemAvailable:").unwrap_or_else(unused),
        };
        let limits = cgroups.iter().filter_map(|dir| Self::of_cgroup(dir));
        limits.fold(machine, |a, b| Self {
            capacity: a.capacity.min(b.capacity),
            available: a.available.min(b.available),
        })
    }

    /// `None` without a limit: version 2 then has `max`, and version 1 a number near 2^63.
    fn of_cgroup(dir: &Path) -> Option<Self> {
        let number = |name: &str| read(dir.join(name)).trim().parse::<u64>().ok();
        let limits = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        let capacity = limits.into_iter().filter_map(number).min()?;
        if capacity >= 1 << 62 {
            return None;
        }
        Some(Self {
            capacity,
            available: capacity.saturating_sub(used_by(dir)),
        })
    }
}

/// A cgroup's memory without its file cache.
fn used_by(dir: &Path) -> u64 {
    let number = |name: &str| read(dir.join(name)).trim().parse::<u64>().ok();
    let usage = number("memory.current").or_else(|| number("memory.usage_in_bytes"));
    let stat = read(dir.join("memory.stat"));
    // Version 1 counts descendants in the `total_` fields only.
    let cache = ["active_file", "inactive_file"].map(|name| {
        let total = field(&stat, &format!("total_{name}"));
        total.or_else(|| field(&stat, name)).unwrap_or(0)
    });
    cache
        .into_iter()
        .fold(usage.unwrap_or(0), u64::saturating_sub)
}

#[allow(unsafe_code)] // see SAFETY
fn physical_memory() -> Option<u64> {
    // SAFETY: sysconf takes no pointer and has no precondition. It returns -1 on failure.
    let value = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    value(libc::_SC_PHYS_PAGES)?.checked_mul(value(libc::_SC_PAGESIZE)?)
}

/// Thousandths of a CPU.
pub fn cpu_millis() -> u64 {
    // This follows the affinity mask, and rounds a quota to whole CPUs.
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    quota_millis(&own_cgroups("cpu")).min(cpus as u64 * 1000)
}

fn quota_millis(cgroups: &[PathBuf]) -> u64 {
    let quotas = cgroups.iter().filter_map(|dir| {
        let files = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"];
        let text = files.map(|name| read(dir.join(name))).join(" ");
        // Without a quota, the first word is `max` or `-1`.
        let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok());
        let (quota, period) = (numbers.next()??, numbers.next()??);
        quota.saturating_mul(1000).checked_div(period)
    });
    quotas.min().unwrap_or(u64::MAX).max(1)
}

fn own_cgroups(controller: &str) -> Vec<PathBuf> {
    let (cgroup, mountinfo) = (read("/proc/self/cgroup"), read("/proc/self/mountinfo"));
    cgroups(controller, &cgroup, &mountinfo).unwrap_or_default()
}

/// The directories of a process's cgroup and of its visible ancestors. A version 1 hierarchy with the controller takes
/// precedence, because a controller is in one hierarchy only.
fn cgroups(controller: &str, cgroup: &str, mountinfo: &str) -> Option<Vec<PathBuf>> {
    let has_controller = |list: &str| list.split(',').any(|name| name == controller);
    let memberships = || {
        cgroup
            .lines()
            .filter_map(|line| line.split_once(':')?.1.split_once(':'))
    };
    let version_1 = memberships().find(|(list, _)| has_controller(list));
    let (_, path) = version_1.or_else(|| memberships().find(|(list, _)| list.is_empty()))?;
    mountinfo.lines().find_map(|line| {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut filesystem = filesystem.split(' ');
        let (kind, options) = (filesystem.next()?, filesystem.nth(1)?);
        let wanted = match version_1 {
            Some(_) => kind == "cgroup" && has_controller(options),
            None => kind == "cgroup2",
        };
        let mut mount = mount.split(' ').skip(3).filter(|_| wanted).map(unescape);
        let (root, point) = (mount.next()?, mount.next()?);
        let below = Path::new(path).strip_prefix(root).ok()?;
        Some(
            below
                .ancestors()
                .map(|dir| Path::new(&point).join(dir))
                .collect(),
        )
    })
}

/// Reverses mountinfo's octal escapes.
fn unescape(field: &str) -> String {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    escapes
        .iter()
        .fold(field.to_owned(), |text, (from, to)| text.replace(from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const MEMINFO: &str = "MemTotal: 2097152 kB\nMemFree: 1 kB\nMemAvailable: 1048576 kB\n";

    fn dirs(levels: &[&[(&str, &str)]]) -> (tempfile::TempDir, Vec<PathBuf>) {
        let root = tempfile::tempdir().unwrap();
        let mut dirs = Vec::new();
        for (level, files) in levels.iter().enumerate() {
            let dir = root.path().join(level.to_string());
            std::fs::create_dir(&dir).unwrap();
            for (name, text) in *files {
                std::fs::write(dir.join(name), format!("{text}\n")).unwrap();
            }
            dirs.push(dir);
        }
        (root, dirs)
    }

    #[test]
    fn the_cgroup_is_found_on_hosts_and_in_containers() {
        let unified =
            "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
        let hybrid = "31 30 0:27 / /c/unified rw - cgroup2 cgroup2 rw\n\
                      32 30 0:28 / /c/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
                      33 30 0:29 / /c/memory rw - cgroup cgroup rw,memory";
        let container = "33 30 0:29 /docker/a\\040b /c/memory ro - cgroup cgroup rw,memory";
        let check = |controller, cgroup, mountinfo, expect: &[&str]| {
            let found = cgroups(controller, cgroup, mountinfo).unwrap_or_default();
            let expect: Vec<_> = expect.iter().map(PathBuf::from).collect();
            assert_eq!(found, expect, "{cgroup}");
        };
        let service = [
            "/sys/fs/cgroup/system.slice/euston.service",
            "/sys/fs/cgroup/system.slice",
            "/sys/fs/cgroup",
        ];
        check(
            "memory",
            "0::/system.slice/euston.service",
            unified,
            &service,
        );
        check("memory", "0::/", unified, &["/sys/fs/cgroup"]);
        let both = "4:memory:/a:b\n3:cpuset:/x\n2:cpu,cpuacct:/\n0::/other";
        check("memory", both, hybrid, &["/c/memory/a:b", "/c/memory"]);
        check("cpu", both, hybrid, &["/c/cpu,cpuacct"]);
        check("memory", "4:memory:/docker/a b", container, &["/c/memory"]);
        check("memory", "4:memory:/elsewhere", container, &[]);
        for end in 0..hybrid.len() {
            assert!(cgroups("memory", both, &hybrid[..end]).is_none());
        }
    }

    #[test]
    fn the_lowest_memory_limit_applies() {
        let check = |meminfo, levels: &[&[(&str, &str)]], capacity: u64, available: u64| {
            let (_root, dirs) = dirs(levels);
            let read = Memory::within(meminfo, &dirs);
            assert_eq!(
                (read.capacity / MIB, read.available / MIB),
                (capacity, available),
                "{levels:?}"
            );
        };
        let unlimited = [("memory.max", "max"), ("memory.high", "max")];
        check(MEMINFO, &[&unlimited], 2048, 1024);
        check(
            MEMINFO,
            &[&[("memory.limit_in_bytes", "9223372036854771712")]],
            2048,
            1024,
        );
        let version_2 = [
            ("memory.max", "536870912"),
            ("memory.current", "104857600"),
            (
                "memory.stat",
                "anon 1\ninactive_file 10485760\nactive_file 20971520",
            ),
        ];
        check(MEMINFO, &[&unlimited, &version_2], 512, 442);
        check(
            MEMINFO,
            &[&[("memory.high", "268435456")], &version_2],
            256,
            256,
        );
        let version_1 = [
            ("memory.limit_in_bytes", "536870912"),
            ("memory.usage_in_bytes", "104857600"),
            (
                "memory.stat",
                "inactive_file 0\ntotal_inactive_file 10485760",
            ),
        ];
        check("", &[&version_1], 512, 422);
        let physical = physical_memory().unwrap() / MIB;
        check("MemTotal: x kB", &[], physical, physical);
        check("", &[&version_2[1..]], physical, physical - 70);
    }

    #[test]
    fn physical_memory_is_at_least_the_capacity() {
        assert!(physical_memory().unwrap() >= Memory::read().capacity);
    }

    #[test]
    fn the_lowest_cpu_quota_applies() {
        let check = |levels: &[&[(&str, &str)]], expect| {
            assert_eq!(quota_millis(&dirs(levels).1), expect, "{levels:?}")
        };
        let period = ("cpu.cfs_period_us", "100000");
        check(
            &[
                &[("cpu.max", "max 100000")],
                &[("cpu.cfs_quota_us", "-1"), period],
            ],
            u64::MAX,
        );
        check(
            &[
                &[("cpu.max", "150000 100000")],
                &[("cpu.max", "50000 100000")],
            ],
            500,
        );
        check(&[&[("cpu.cfs_quota_us", "25000"), period]], 250);
        check(&[&[("cpu.max", "1 0")]], u64::MAX);
    }
}
