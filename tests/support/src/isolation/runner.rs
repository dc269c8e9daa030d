//! Starts a process for each selected test, with the command line and output of the standard harness.

use std::process::{Command, Stdio, exit};
use std::time::Instant;
use std::{env, fs, io};

use libtest_mimic::{Arguments, Failed, Trial};

use super::{NETWORK, OWN, SHARED, namespace};

/// Disables namespaces, to test what happens where they are forbidden.
const NO_NAMESPACES: &str = "EUSTON_TEST_NO_NAMESPACES";

/// A flag of the standard harness that libtest-mimic lacks.
const REPORT_TIME: &str = "--report-time";

/// Returns only if the standard harness is to run.
pub extern "C" fn before_main() {
    let result = match env::var_os(NETWORK) {
        Some(network) if network == OWN => namespace::enter(),
        Some(_) => Ok(()),
        None if env::args_os().any(|argument| argument == "--list") => Ok(()),
        None => run_selected().map(|conclusion| conclusion.exit()),
    };
    if let Err(error) = result {
        eprintln!("cannot isolate the tests: {error}");
        exit(101);
    }
}

fn run_selected() -> io::Result<libtest_mimic::Conclusion> {
    // libtest-mimic knows only the older spelling.
    let words = env::args().map(|word| word.replace("--no-capture", "--nocapture"));
    let mut arguments = Arguments::from_iter(words.filter(|word| word != REPORT_TIME));
    let threads = || env::var("RUST_TEST_THREADS").ok()?.parse().ok();
    arguments.test_threads = arguments.test_threads.or_else(threads);
    let network = available_network();
    let captures = !arguments.nocapture;
    let trial = |name: String| Trial::test(name.clone(), move || run(&name, network, captures));
    let trials = list(SHARED)?.into_iter().map(trial).collect();
    Ok(libtest_mimic::run(&arguments, trials))
}

/// Tries a namespace in a child process: Ubuntu 24.04 permits creating one, but not configuring it.
fn available_network() -> &'static str {
    if env::var_os(NO_NAMESPACES).is_none() && list(OWN).is_ok() {
        return OWN;
    }
    eprintln!("Network namespaces are not available. These tests use the machine's loopback.");
    SHARED
}

fn this_program(network: &str) -> io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.env(NETWORK, network).stdin(Stdio::null());
    Ok(command)
}

fn list(network: &str) -> io::Result<Vec<String>> {
    let mut command = this_program(network)?;
    let output = command.args(["--list", "--format=terse"]).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("cannot list them: {output:?}")));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let names = text.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(str::to_owned).collect())
}

fn run(name: &str, network: &str, captures: bool) -> Result<(), Failed> {
    let mut command = this_program(network)?;
    command.args(["--exact", name, "--include-ignored", "--nocapture"]);
    // `euston dev` registers there, and the user's commands must not find a test's cluster.
    let runtime_dir = tempfile::tempdir()?;
    command.env("XDG_RUNTIME_DIR", runtime_dir.path());
    // A pipe would stay open if the test left a process behind.
    let log = tempfile::NamedTempFile::new()?;
    if captures {
        command.stdout(log.as_file().try_clone()?);
        command.stderr(log.as_file().try_clone()?);
    }
    let started = Instant::now();
    let status = command.status()?;
    if env::args().any(|word| word == REPORT_TIME) {
        println!("test {name} took <{:.3}s>", started.elapsed().as_secs_f32());
    }
    let output = fs::read(&log)?;
    let output = String::from_utf8_lossy(&output);
    if !status.success() {
        return Err(format!("{output}{status}").into());
    }
    for skipped in output.lines().filter(|line| line.contains("SKIPPED ")) {
        eprintln!("{skipped}");
    }
    Ok(())
}
