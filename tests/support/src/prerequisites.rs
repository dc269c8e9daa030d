//! What a test does when a tool or permission that it needs is absent.

use std::fs::OpenOptions;
use std::io::Write;

/// Names the file in which `tests/run.sh` collects skipped tests.
const SKIP_LOG: &str = "EUSTON_SKIP_LOG";

/// Reports a missing prerequisite and how to get it. The caller then skips its test.
///
/// # Panics
/// With `CI=true`, so that CI cannot pass by skipping.
#[track_caller]
pub fn missing(prerequisite: &str) {
    let in_ci = std::env::var("CI").is_ok_and(|value| value == "true");
    assert!(!in_ci, "missing prerequisite: {prerequisite}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("unnamed test");
    let line = format!("SKIPPED {test}: needs {prerequisite}\n");
    // Not `eprintln!`: the harness hides what a passing test prints.
    let written = match std::env::var_os(SKIP_LOG) {
        Some(path) => {
            let log = OpenOptions::new().append(true).create(true).open(path);
            log.and_then(|mut log| log.write_all(line.as_bytes()))
        }
        None => std::io::stderr().write_all(line.as_bytes()),
    };
    written.expect("the skipped test is recorded");
}

/// Checks that `tests/run.sh` builds this guest without `--all`. CI builds every guest, and would not notice otherwise.
///
/// # Panics
/// If it is not in `tests/default-guests.txt`. Extensions of `file` are ignored.
#[track_caller]
pub fn assert_default_guest(file: &str) {
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/../default-guests.txt");
    let list = std::fs::read_to_string(list).expect("the list of guests is readable");
    let name = file.split_once('.').map_or(file, |(name, _)| name);
    let is_listed = list.lines().any(|line| line == name);
    assert!(is_listed, "add {name} to tests/default-guests.txt");
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_missing_prerequisite_fails_in_ci_and_is_listed_elsewhere() {
        const CHILD: &str = "EUSTON_TEST_CHILD";
        if std::env::var_os(CHILD).is_some() {
            return missing("a tool");
        }
        for (ci, passes, prints) in [
            ("true", false, "missing prerequisite: a tool"),
            ("", true, "is_listed_elsewhere: needs a tool"),
        ] {
            let child = Command::new(std::env::current_exe().unwrap())
                .args(["a_missing_prerequisite", "--nocapture"])
                .envs([(CHILD, "1"), ("CI", ci), (SKIP_LOG, "/dev/stderr")])
                .output()
                .unwrap();
            let stderr = String::from_utf8_lossy(&child.stderr);
            assert_eq!(child.status.success(), passes, "{stderr}");
            assert!(stderr.contains(prints), "{stderr}");
        }
    }
}
