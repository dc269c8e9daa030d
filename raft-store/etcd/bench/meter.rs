//! Measures workloads and prints a table, with a column for each store and their ratio.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::group::{Group, Kind};

/// Prints each group's resident memory, and the anonymous part of it, which the kernel cannot
/// reclaim.
pub fn memory(when: &str, groups: &[Group]) {
    for (what, field) in [("resident", "VmRSS"), ("of it, not files'", "RssAnon")] {
        let mib: Vec<f64> = groups.iter().map(|group| group.memory_mib(field)).collect();
        row(&format!("MiB {what}, {when}"), &mib, |mib| *mib);
    }
}

/// A workload's rows. Wall-clock time depends on other load on the machine; CPU time does not.
pub fn rows(what: &str, unit: &str, figures: &[Figures]) {
    let millis = |duration: Duration| duration.as_secs_f64() * 1e3;
    row(&format!("{what}: {unit}"), figures, |f| f.per_second);
    row(&format!("{what}: p50 ms"), figures, |f| millis(f.p50));
    row(&format!("{what}: p99 ms"), figures, |f| millis(f.p99));
    row("  CPU of the members, us each", figures, |f| f.cpu.members);
    row("  CPU of the client, us each", figures, |f| f.cpu.client);
}

/// The names of the columns.
pub fn title(kinds: &[Kind]) {
    let names = kinds.iter().map(|kind| match kind {
        Kind::Etcd => format!("{:>13}", "etcd"),
        Kind::Store => format!("{:>13}", "this store"),
    });
    println!("{:<44}{}", "", names.collect::<String>());
}

fn row<F>(what: &str, figures: &[F], of: impl Fn(&F) -> f64) {
    let figures: Vec<f64> = figures.iter().map(of).collect();
    let columns: String = figures.iter().map(|f| format!("{f:>13.2}")).collect();
    let ratio = match figures[..] {
        [theirs, ours] => format!(" {:>8.2}x", ours / theirs),
        _ => String::new(),
    };
    println!("{what:<44}{columns}{ratio}");
}

pub struct Figures {
    per_second: f64,
    p50: Duration,
    p99: Duration,
    cpu: Cpu,
}

/// CPU time in microseconds.
struct Cpu {
    members: f64,
    client: f64,
}

/// The readings at the start of a workload.
pub struct Meter {
    pub start: Instant,
    members: Vec<PathBuf>,
    used: Cpu,
}

impl Meter {
    pub fn start(pids: &[u32]) -> Self {
        let members = pids.iter().map(|pid| format!("/proc/{pid}/stat").into());
        let mut meter = Self {
            start: Instant::now(),
            members: members.collect(),
            used: Cpu {
                members: 0.0,
                client: 0.0,
            },
        };
        meter.used = meter.now();
        meter
    }

    fn now(&self) -> Cpu {
        Cpu {
            members: self.members.iter().map(|stat| cpu_micros(stat)).sum(),
            client: cpu_micros(Path::new("/proc/self/stat")),
        }
    }
}

/// User and system time of a process, from its `stat` (proc_pid_stat(5)), which counts in hundredths of a second.
fn cpu_micros(stat: &Path) -> f64 {
    let stat = std::fs::read_to_string(stat).unwrap();
    // The name, in parentheses, may hold anything.
    let fields = stat.rsplit(") ").next().unwrap().split(' ');
    let ticks = fields.skip(11).take(2).map(|f| f.parse::<f64>().unwrap());
    ticks.sum::<f64>() * 1e4
}

impl Figures {
    pub fn of(mut waits: Vec<Duration>, meter: &Meter) -> Self {
        let (took, used) = (meter.start.elapsed(), meter.now());
        waits.sort_unstable();
        let each = |now: f64, then: f64| (now - then) / waits.len() as f64;
        let cpu = Cpu {
            members: each(used.members, meter.used.members),
            client: each(used.client, meter.used.client),
        };
        let at = |share: usize| waits.get(waits.len() * share / 100).copied();
        Self {
            per_second: waits.len() as f64 / took.as_secs_f64(),
            p50: at(50).unwrap_or_default(),
            p99: at(99).unwrap_or_default(),
            cpu,
        }
    }
}
