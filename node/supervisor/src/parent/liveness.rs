//! Distinguishes a node that hangs from one that is slow.
//!
//! Silence is counted in the parent's checks, not in time, so that a pause of the whole machine counts once.

use std::time::Duration;

/// How often a node reports that its threads make progress.
pub(crate) const ALIVE_EVERY: Duration = Duration::from_secs(4);
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Checks at which no thread could run, as in a deadlock or after SIGSTOP.
const BLOCKED_MAX: u32 = 4;
/// All checks, for an endless loop or a disk that never responds.
const CHECKS_MAX: u32 = 60;

/// The checks since a node's last message.
#[derive(Default)]
pub(super) struct Silence {
    checks: u32,
    blocked: u32,
}

impl Silence {
    /// Records a check, and returns whether the node hangs.
    pub(super) fn check(&mut self, is_busy: bool) -> bool {
        self.checks += 1;
        self.blocked += u32::from(!is_busy);
        self.blocked >= BLOCKED_MAX || self.checks >= CHECKS_MAX
    }

    /// Whether it has just become long enough for a warning.
    pub(super) fn is_notable(&self) -> bool {
        self.checks == 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_node_gets_20_seconds_and_a_busy_one_5_minutes() {
        let seconds = |is_busy: fn(u32) -> bool| {
            let mut silence = Silence::default();
            let last = (1..1000).find(|number| silence.check(is_busy(*number)));
            (CHECK_EVERY * last.unwrap()).as_secs()
        };
        assert_eq!(seconds(|_| false), 20);
        assert_eq!(seconds(|number| number % 2 == 1), 40);
        assert_eq!(seconds(|_| true), 300);
    }
}
