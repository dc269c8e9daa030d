//! CPU and memory usage of the machine. Agents on one machine report the same values.

use euston_platform::machine::cpu_time;
use euston_platform::resources::Memory;
use euston_sandbox::{Recent, Window};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Samples the machine's usage over time.
pub(crate) struct Machine {
    /// The CPU time when sampling began; the window counts from there.
    before: Duration,
    window: Mutex<Window>,
}

/// What the machine uses.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MachineMetrics {
    /// Of all CPUs, since the machine was started.
    pub(crate) cpu_time: Duration,
    pub(crate) recent: Recent,
    /// Memory in use that the kernel cannot reclaim immediately.
    pub(crate) memory_bytes: u64,
    pub(crate) available_bytes: u64,
    /// How long it has been sampled.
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

    pub(crate) fn read(&self) -> MachineMetrics {
        let cpu_time = cpu_time();
        let used = cpu_time.saturating_sub(self.before);
        let Memory {
            capacity,
            available,
        } = Memory::read();
        let (window, now) = (self.window.lock(), Instant::now());
        MachineMetrics {
            cpu_time,
            recent: window.read(now, used, 0),
            age: now.saturating_duration_since(window.began()),
            memory_bytes: capacity.saturating_sub(available),
            available_bytes: available,
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_machine_uses_cpu_and_memory() {
        let machine = Machine::new().read();
        assert!(machine.cpu_time > Duration::ZERO && machine.memory_bytes > 0);
    }
}
