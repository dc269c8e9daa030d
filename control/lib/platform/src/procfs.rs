//! Reads the text files of `/proc` and of cgroups.

use std::path::Path;
use std::time::Duration;

/// The file's text, or an empty string if it cannot be read.
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The number after `name`, in a file with one name on each line.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == name)?;
        words.next()?.parse().ok()
    })
}

/// Converts a time in `/proc`. Its unit is a hundredth of a second, whatever the kernel's tick rate.
pub(crate) fn ticks(count: u64) -> Duration {
    Duration::from_millis(count.saturating_mul(10))
}
