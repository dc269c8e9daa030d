//! A wall clock that a test can set, through libfaketime.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The real time plus an offset. Monotonic clocks are unchanged, as when an operator sets the date.
pub struct MovableClock {
    library: PathBuf,
    file: PathBuf,
}

impl MovableClock {
    /// Keeps the offset, at first zero, in `file`. `None` if libfaketime is missing, which is reported.
    pub fn new(file: PathBuf) -> Option<Self> {
        let architecture = std::env::consts::ARCH;
        let library = format!("/usr/lib/{architecture}-linux-gnu/faketime/libfaketimeMT.so.1");
        let library = PathBuf::from(library);
        if !library.exists() {
            test_support::missing("Debian's package libfaketime");
            return None;
        }
        let clock = Self { library, file };
        clock.set("+0");
        Some(clock)
    }

    /// Takes an offset such as `+30d`, `-1h` or `+0`. Running processes follow within two seconds.
    pub fn set(&self, offset: &str) {
        let new = self.file.with_extension("new");
        fs::write(&new, offset).unwrap();
        fs::rename(new, &self.file).unwrap();
    }

    /// Makes `command` use this clock.
    pub fn apply<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.file)
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("NO_FAKE_STAT", "1")
    }
}
