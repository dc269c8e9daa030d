//! The kernel's counters of a process: CPU time, page faults, context switches and system calls.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::machine::{cpu_ticks, field, page_faults};

const TICK_MICROS: u64 = 10_000;
const SYSTEM_CALL_EVENT: &str = "raw_syscalls:sys_enter";
/// For `perf` to attach, and to exit.
const PERF_MAX: Duration = Duration::from_secs(30);

/// The counters at one moment.
pub(crate) struct Counters {
    cpu_ticks: u64,
    page_faults: u64,
    /// By thread ID, because /proc has no total for a process.
    context_switches: HashMap<u32, u64>,
}

/// What a process used between two moments.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) cpu_micros: u64,
    pub(crate) page_faults: u64,
    /// Voluntary and involuntary. Those of threads that exited in between are missing.
    pub(crate) context_switches: u64,
}

impl Counters {
    pub(crate) fn read(pid: u32) -> anyhow::Result<Self> {
        let path = format!("/proc/{pid}/task");
        let threads = fs::read_dir(&path).with_context(|| format!("cannot read {path}"))?;
        // A thread may exit while the others are read.
        let context_switches = threads.filter_map(|thread| {
            let thread = thread.ok()?;
            let status = fs::read_to_string(thread.path().join("status")).ok()?;
            let count = |name| field(&status, name)?.parse::<u64>().ok();
            let switches = count("voluntary_ctxt_switches")? + count("nonvoluntary_ctxt_switches")?;
            Some((thread.file_name().to_str()?.parse().ok()?, switches))
        });
        Ok(Self {
            context_switches: context_switches.collect(),
            cpu_ticks: cpu_ticks(pid)?,
            page_faults: page_faults(pid)?,
        })
    }

    pub(crate) fn since(&self, before: &Self) -> Usage {
        let switches = self.context_switches.iter().map(|(thread, now)| {
            now.saturating_sub(before.context_switches.get(thread).copied().unwrap_or(0))
        });
        Usage {
            cpu_micros: self.cpu_ticks.saturating_sub(before.cpu_ticks) * TICK_MICROS,
            page_faults: self.page_faults.saturating_sub(before.page_faults),
            context_switches: switches.sum(),
        }
    }
}

/// `perf stat`, attached to a process. Tracing makes system calls slower, so measure no times meanwhile.
pub(crate) struct SystemCalls(Child);

impl SystemCalls {
    /// Returns once it counts.
    pub(crate) async fn start(perf: &Path, pid: u32) -> anyhow::Result<Self> {
        // perf counts while its command runs. `cat` echoes a byte once it runs, and exits when its input closes.
        let mut child = Command::new(perf)
            .args(["stat", "-x,", "-e", SYSTEM_CALL_EVENT])
            .args(["-p", &pid.to_string(), "--", "cat"])
            .env("LC_ALL", "C")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start perf")?;
        let (Some(stdin), Some(stdout)) = (&mut child.stdin, &mut child.stdout) else {
            bail!("perf has no pipes");
        };
        let echo = async {
            stdin.write_all(b"\n").await?;
            stdout.read_u8().await
        };
        let echoed = timeout(PERF_MAX, echo).await;
        let counting = Self(child);
        match echoed.context("perf did not attach")? {
            Ok(_) => Ok(counting),
            Err(_) => bail!("perf failed: {}", counting.report().await?.trim()),
        }
    }

    /// The number of system calls since the start.
    pub(crate) async fn stop(self) -> anyhow::Result<u64> {
        let report = self.report().await?;
        let line = report.lines().find(|line| line.contains(SYSTEM_CALL_EVENT));
        line.and_then(|line| line.split(',').next()?.parse().ok())
            .with_context(|| format!("perf counted no system calls: {}", report.trim()))
    }

    async fn report(mut self) -> anyhow::Result<String> {
        drop(self.0.stdin.take());
        let output = timeout(PERF_MAX, self.0.wait_with_output()).await;
        let output = output.context("perf did not end")??;
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_exited_does_not_reduce_the_context_switches() {
        let counters = |count, switches: [(u32, u64); 2]| Counters {
            cpu_ticks: count,
            page_faults: count,
            context_switches: switches.into(),
        };
        let before = counters(1, [(1, 10), (2, 1_000)]);
        let after = counters(4, [(1, 15), (3, 2)]);
        let expected = Usage {
            cpu_micros: 30_000,
            page_faults: 3,
            context_switches: 7,
        };
        assert_eq!(after.since(&before), expected);
    }
}
