//! For a test that depends on process-wide state, which the other tests of its program change.

use std::process::{Command, Stdio};
use std::{env, thread};

const CHILD: &str = "EUSTON_TEST_OWN_PROCESS";

/// Runs the calling test again, alone in a new process. There it returns `false`, and the test continues.
///
/// # Panics
/// If the test fails in that process.
#[must_use = "the test must return if it has passed"]
pub fn passed_in_own_process() -> bool {
    if env::var_os(CHILD).is_some() {
        return false;
    }
    let thread = thread::current();
    let output = Command::new(env::current_exe().expect("the test program has a path"))
        .args(["--exact", thread.name().expect("a test's own thread")])
        .env(CHILD, "1")
        .stderr(Stdio::inherit())
        .output()
        .expect("the test program starts");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}");
    true
}
