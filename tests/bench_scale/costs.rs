//! Reads the CPU time and memory of processes from /proc.

use std::fs;

use anyhow::Context;

/// Ticks of CPU time in a second, as Linux counts them in /proc.
const TICKS_PER_SECOND: f64 = 100.0;

/// CPU time that these processes have used so far.
pub fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    let mut ticks = 0;
    for pid in pids {
        let path = format!("/proc/{pid}/stat");
        let stat = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        // The name before the figures may hold anything, but no `)` comes after its own.
        let figures = stat
            .rsplit_once(')')
            .map(|(_, rest)| rest.split_whitespace());
        let times = figures.into_iter().flatten().skip(11).take(2);
        ticks += times
            .filter_map(|time| time.parse::<u64>().ok())
            .sum::<u64>();
    }
    Ok(ticks as f64 / TICKS_PER_SECOND)
}

/// The total resident memory of these processes.
pub fn rss_kib(pids: &[u32]) -> anyhow::Result<u64> {
    let of = |pid: &u32| {
        let path = format!("/proc/{pid}/status");
        let status = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
        kib.with_context(|| format!("{path} has no VmRSS in kB"))
    };
    pids.iter().map(of).sum()
}
