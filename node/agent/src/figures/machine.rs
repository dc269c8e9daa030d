//! What the system counts for the machine and for this process. Agents that share a machine show the same.

use euston_platform::resources::Memory;
use euston_sandbox::{Recent, Window};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The unit of times in /proc: hundredths of a second on every Linux, whatever its kernel ticks at.
const TICKS_PER_SECOND: u64 = 100;

/// The machine, watched over time.
pub(crate) struct Machine {
    /// CPU time when the watch began: the window counts from there.
    before: Duration,
    window: Mutex<Window>,
}

/// What the machine uses.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MachineFigures {
    /// Of all CPUs, since the machine was started.
    pub(crate) cpu_time: Duration,
    pub(crate) recent: Recent,
    /// Memory that could not be given to somebody else at once.
    pub(crate) memory_bytes: u64,
    pub(crate) available_bytes: u64,
    /// How long it has been watched.
    pub(crate) age: Duration,
}

impl Machine {
    pub(crate) fn new() -> Self {
        Self {
            before: cpu_time(),
            window: Mutex::new(Window::new(Instant::now())),
        }
    }

    pub(crate) fn mark(&self) {
        let used = cpu_time().saturating_sub(self.before);
        self.window.lock().turn(Instant::now(), used, 0);
    }

    pub(crate) fn read(&self) -> MachineFigures {
        let cpu_time = cpu_time();
        let used = cpu_time.saturating_sub(self.before);
        let Memory {
            capacity,
            available,
        } = Memory::read();
        let (window, now) = (self.window.lock(), Instant::now());
        MachineFigures {
            cpu_time,
            recent: window.read(now, used, 0),
            age: now.saturating_duration_since(window.began()),
            memory_bytes: capacity.saturating_sub(available),
            available_bytes: available,
        }
    }
}

/// What this process uses.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct ProcessFigures {
    pub(crate) cpu_seconds: f64,
    pub(crate) resident_bytes: u64,
    pub(crate) open_files: u64,
    /// Seconds since 1970.
    pub(crate) started: f64,
}

impl ProcessFigures {
    pub(crate) fn read() -> Self {
        let (cpu_seconds, since_boot) = process(&file("/proc/self/stat"));
        let status = file("/proc/self/status");
        let boot = line(&file("/proc/stat"), "btime").unwrap_or(0);
        Self {
            cpu_seconds,
            resident_bytes: line(&status, "VmRSS:").unwrap_or(0) * 1024,
            open_files: std::fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64),
            started: boot as f64 + since_boot,
        }
    }
}

/// Empty where there is no such file: figures are then zero, and nothing else depends on them.
fn file(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The first number of the line that begins with `name`.
fn line(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

fn cpu_time() -> Duration {
    let ticks = busy(&file("/proc/stat"));
    Duration::from_millis(ticks * (1000 / TICKS_PER_SECOND))
}

/// Ticks in which CPUs worked, from the text of /proc/stat. Guests of virtual machines are in `user` already; time
/// that another machine had is not ours.
fn busy(stat: &str) -> u64 {
    let Some(cpus) = stat.lines().next().and_then(|l| l.strip_prefix("cpu ")) else {
        return 0;
    };
    let field = |at| -> u64 {
        let field = cpus.split_whitespace().nth(at);
        field.and_then(|field| field.parse().ok()).unwrap_or(0)
    };
    const USER_NICE_SYSTEM_IRQ_SOFTIRQ: [usize; 5] = [0, 1, 2, 5, 6];
    USER_NICE_SYSTEM_IRQ_SOFTIRQ.into_iter().map(field).sum()
}

/// CPU seconds, and seconds from boot to start, from the text of /proc/self/stat (see proc_pid_stat(5)).
fn process(stat: &str) -> (f64, f64) {
    // The second field is the program's name in parentheses, which may hold anything.
    let fields: Vec<&str> = match stat.rsplit_once(')') {
        Some((_, rest)) => rest.split_whitespace().collect(),
        None => Vec::new(),
    };
    // Counted from 1 there, and the first two are gone.
    let seconds = |number: usize| {
        let ticks: u64 = fields
            .get(number - 3)
            .and_then(|field| field.parse().ok())
            .unwrap_or(0);
        ticks as f64 / TICKS_PER_SECOND as f64
    };
    (seconds(14) + seconds(15), seconds(22))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_proc_says_is_read() {
        let stat = "cpu  10 20 30 4000 500 6 7 80 9 1\ncpu0 1 1 1 1\nbtime 1700000000\n";
        assert_eq!(busy(stat), 10 + 20 + 30 + 6 + 7);
        assert_eq!(line(stat, "btime"), Some(1_700_000_000));
        let own = "7 (a) b) S 1 7 7 0 -1 4 5 0 0 0 250 50 0 0 20 0 9 0 1234 1 1";
        assert_eq!(process(own), (3.0, 12.34));
        for nothing in ["", "cpu", "7 (a"] {
            assert_eq!((busy(nothing), process(nothing)), (0, (0.0, 0.0)));
        }
    }

    #[test]
    fn this_process_has_figures() {
        let own = ProcessFigures::read();
        assert!(
            own.resident_bytes > 1 << 20 && own.open_files > 2,
            "{own:?}"
        );
        assert!(own.started > 1e9, "{own:?}");
        let machine = Machine::new().read();
        assert!(machine.cpu_time > Duration::ZERO && machine.memory_bytes > 0);
    }
}
