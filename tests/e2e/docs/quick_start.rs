//! Runs the commands of docs/guides/quick-start.md against the real binary, with Cargo and curl.
//!
//! Every command of an `sh` block must succeed. A `text` block after it is the expected output of its last command,
//! which is repeated until it matches. The test needs its network namespace, so that the documented ports
//! conflict with nothing.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use euston_tests::wait::until;
use rustix::process::{Pid, Signal, kill_process};

use super::markdown::Page;
use super::read;
use crate::cluster::{binary, finish};
use crate::templates::{offline, share_rust_cache};

/// A command of the page.
struct Step {
    command: String,
    expected: Option<String>,
}

fn steps(page: Page) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.blocks {
        match block.language.as_str() {
            "sh" => steps.extend(block.text.replace("\\\n", " ").lines().map(|line| Step {
                command: line.to_owned(),
                expected: None,
            })),
            "text" => {
                let previous = steps.last_mut().unwrap().expected.replace(block.text);
                assert_eq!(previous, None, "two outputs for one command");
            }
            other => panic!("a block of type {other:?} would not be checked"),
        }
    }
    steps
}

/// Whether `output` contains `expected`, where `...` and line breaks match any text and spacing is ignored.
fn matches(output: &str, expected: &str) -> bool {
    let normalize = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = normalize(output);
    let mut pieces = expected.lines().flat_map(|line| line.split("..."));
    pieces
        .try_fold(output.as_str(), |rest, piece| {
            Some(rest.split_once(&normalize(piece))?.1)
        })
        .is_some()
}

/// The reader's terminal, which starts in an empty home directory.
struct Terminal {
    home: tempfile::TempDir,
    current_dir: PathBuf,
    /// The exported variables.
    variables: Vec<(String, String)>,
}

impl Terminal {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        Self {
            current_dir: home.path().to_owned(),
            home,
            variables: Vec::new(),
        }
    }

    fn export(&mut self, assignment: &str) {
        let (name, _) = assignment.split_once('=').unwrap();
        let value = self.run(&format!("sh -ec '{assignment}; printf %s \"${name}\"'"));
        let value = value.unwrap_or_else(|output| panic!("`{assignment}` failed: {output}"));
        self.variables.push((name.to_owned(), value));
    }

    fn shell(&self, script: &str) -> Command {
        let own = binary().parent().map(Path::to_owned);
        let system = std::env::var_os("PATH").unwrap();
        let path = own.into_iter().chain(std::env::split_paths(&system));
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .current_dir(&self.current_dir)
            .env_clear()
            .envs(offline())
            .envs(self.variables.clone())
            .env("PATH", std::env::join_paths(path).unwrap())
            .env("HOME", self.home.path())
            .env("TMPDIR", self.home.path())
            .stdin(Stdio::null());
        command
    }

    /// Returns stdout, or on failure all output.
    fn run(&self, script: &str) -> Result<String, String> {
        let mut command = self.shell(&format!("exec {script}"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = finish(command.spawn().unwrap(), script);
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(stdout)
        } else {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Err(format!("{}\n{stdout}{stderr}", output.status))
        }
    }
}

/// `euston dev` in the first terminal. It is killed on drop.
struct Foreground {
    child: Child,
    log: PathBuf,
}

impl Foreground {
    fn start(terminal: &Terminal, script: &str) -> Self {
        let log = terminal.home.path().join("dev.log");
        let mut command = terminal.shell(&format!("exec {script}"));
        let child = command.stdout(File::create(&log).unwrap()).spawn().unwrap();
        Self { child, log }
    }

    async fn interrupt(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        let status = until("euston dev exits on Ctrl-C", || {
            let status = self.child.try_wait().unwrap();
            std::future::ready(status.ok_or_else(|| "running".to_owned()))
        })
        .await;
        assert!(status.success(), "euston dev: {status}");
    }
}

impl Drop for Foreground {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until `output` returns the expected text.
async fn expect(command: &str, expected: &str, output: impl Fn() -> Result<String, String>) {
    let text = until(&format!("`{command}` prints\n{expected}"), || {
        std::future::ready(output().and_then(|text| match matches(&text, expected) {
            true => Ok(text),
            false => Err(text),
        }))
    })
    .await;
    print!("{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quick_start_works_as_written() {
    if !test_support::isolation::has_own_network() {
        return test_support::missing("a network namespace");
    }
    if Command::new("curl").arg("--version").output().is_err() {
        return test_support::missing("curl");
    }
    let mut terminal = Terminal::new();
    let mut cluster = None;
    let steps = steps(Page::parse(&read("docs/guides/quick-start.md")));
    assert!(steps.iter().filter(|step| step.expected.is_some()).count() > 1);
    for Step { command, expected } in steps {
        println!("$ {command}");
        if let Some(project) = command.strip_prefix("cd ") {
            terminal.current_dir.push(project);
            share_rust_cache(&terminal.current_dir);
        } else if let Some(assignment) = command.strip_prefix("export ") {
            terminal.export(assignment);
        } else if command.starts_with("euston dev") {
            let log = &cluster.insert(Foreground::start(&terminal, &command)).log;
            let ready = expected.expect("the page shows when the cluster is ready");
            expect(&command, &ready, || Ok(fs::read_to_string(log).unwrap())).await;
        } else if let Some(expected) = expected {
            expect(&command, &expected, || terminal.run(&command)).await;
        } else {
            match terminal.run(&command) {
                Ok(output) => print!("{output}"),
                Err(output) => panic!("`{command}` failed: {output}"),
            }
        }
    }
    let cluster = cluster.expect("the page starts a cluster");
    cluster.interrupt().await;
}

#[test]
fn expected_output_must_appear_in_order() {
    let output = "NAME   READY\nweb-1  1/1\n";
    assert!(matches(output, "NAME READY\nweb-... 1/1"));
    assert!(!matches(output, "web-... 0/1"));
    assert!(!matches(output, "web-1\nNAME"));
}
