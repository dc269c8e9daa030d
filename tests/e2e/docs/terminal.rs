//! Follows a page of the manual in a shell, with the real binary, Cargo, curl and kubectl.
//!
//! The test needs its network namespace, so that the documented ports conflict with nothing.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use euston_tests::wait::{PATIENCE, pause_after_command};
use rustix::process::{Pid, Signal, kill_process};

use super::markdown::Page;
use super::read;
use super::steps::{Run, Step, matches, steps};
use crate::cluster::finish;
use crate::harness::shared_code::SharedCode;
use crate::harness::site::EVICTION;
use crate::templates::{in_repository, offline, share_rust_cache};

/// The reader's terminal, which starts in an empty home directory.
pub struct Terminal {
    background: Vec<Background>,
    home: tempfile::TempDir,
    /// The directory that has `euston`.
    bin: PathBuf,
    /// The command that starts a shell.
    shell: &'static [&'static str],
    /// Held while this terminal uses the shared directory of Rust builds.
    rust_cache: Option<File>,
}

/// A command that the reader leaves running in another terminal. It is killed on drop.
struct Background {
    command: String,
    child: Child,
    log: PathBuf,
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Terminal {
    /// In a clone, where the pages find `wasm-examples`.
    pub fn in_clone(bin: &Path) -> Self {
        let terminal = Self::new(bin, &["bash"]);
        let examples = terminal.home.path().join("wasm-examples");
        symlink(in_repository("wasm-examples"), examples).unwrap();
        terminal
    }

    /// In the project that `projects/{name}.sh` creates; `None` if the language's packages were not fetched.
    pub fn in_project(bin: &Path, language: &str, name: &str) -> Option<Self> {
        let env = in_repository(&format!("target/tools/frameworks/{language}/env"));
        if !env.exists() {
            test_support::missing(&format!(
                "the packages for {language}; run tests/fetch-tools.sh"
            ));
            return None;
        }
        let script = in_repository(&format!("tests/e2e/docs/projects/{name}.sh"));
        let terminal = Self::new(bin, &["bash"]);
        terminal.run(&format!(". {env:?}\n. {script:?}")).unwrap();
        Some(terminal)
    }

    /// Without a clone, and without root's ID and capabilities.
    pub fn unprivileged(bin: &Path) -> Self {
        let shell = &["unshare", "--map-user=1000", "--map-group=1000", "bash"];
        Self::new(bin, shell)
    }

    fn new(bin: &Path, shell: &'static [&'static str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join(".state"), "").unwrap();
        Self {
            background: Vec::new(),
            home,
            bin: bin.to_owned(),
            shell,
            rust_cache: None,
        }
    }

    /// Takes every step of `docs/{page}.md`. A page that starts no cluster gets that of `euston dev`.
    pub fn follow(mut self, page: &str) {
        if !test_support::isolation::has_own_network() {
            return test_support::missing("a network namespace");
        }
        if self.run("command -v curl && command -v kubectl").is_err() {
            return test_support::missing("curl and kubectl");
        }
        let steps = steps(Page::parse(&read(&format!("docs/{page}.md"))));
        let runs = || {
            steps.iter().filter_map(|step| match step {
                Step::Run(run) => Some(run),
                Step::Write { .. } => None,
            })
        };
        assert!(runs().any(|run| run.expected.is_some()), "no output");
        let _code;
        if !runs().any(|run| starts_a_cluster(&run.command)) {
            _code = SharedCode::link_into(&self.home.path().join(".cluster"));
            self.start("euston dev --data-dir .cluster", Some("Ready after"));
            self.run("export KUBECONFIG=$PWD/.cluster/kubeconfig")
                .unwrap();
        }
        for step in &steps {
            match step {
                Step::Run(run) => self.take(run),
                Step::Write { path, text, append } => self.write(path, text, *append),
            }
        }
        self.interrupt_all();
    }

    fn take(&mut self, run: &Run) {
        let command = &run.command;
        let started = Instant::now();
        println!("$ {command}");
        if starts_a_cluster(command) || command.ends_with(" &") {
            return self.start(command.trim_end_matches(" &"), run.expected.as_deref());
        }
        let attempt = || match (self.run(command), run.fails) {
            (Ok(output), false) | (Err(output), true) => Ok(output),
            (Ok(output), true) => Err(format!("it succeeded: {output}")),
            (Err(output), false) => Err(format!("it failed: {output}")),
        };
        let output = match &run.expected {
            Some(expected) => expect(command, expected, attempt),
            None => attempt().unwrap_or_else(|output| panic!("`{command}`: {output}")),
        };
        println!("{output}[{:.1?}]", started.elapsed());
        self.use_rust_cache();
    }

    fn current_dir(&self) -> PathBuf {
        let saved = fs::read_to_string(self.home.path().join(".directory"));
        saved.map_or_else(|_| self.home.path().into(), |dir| dir.trim_end().into())
    }

    fn write(&self, path: &str, text: &str, append: bool) {
        let path = self.current_dir().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let file = match append {
            true => File::options().append(true).open(&path),
            false => File::create(&path),
        };
        let mut file = file.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        file.write_all(text.as_bytes()).unwrap();
    }

    /// Projects write the same file in the shared directory, so they take turns.
    fn use_rust_cache(&mut self) {
        let dir = self.current_dir();
        let is_new = !dir.starts_with(self.home.path().join("wasm-examples"));
        if is_new && dir.join("Cargo.toml").exists() && !dir.join("target").exists() {
            self.rust_cache.get_or_insert_with(|| {
                let lock = File::create(in_repository("wasm-examples/target/manual.lock")).unwrap();
                lock.lock().unwrap();
                lock
            });
            share_rust_cache(&dir);
        }
    }

    /// A shell with the directory and the variables that earlier commands have left.
    fn shell(&self, script: &str) -> Command {
        let tools = in_repository("target/tools/kubectl-1.37");
        let system = std::env::var_os("PATH").unwrap();
        let path = [self.bin.clone(), tools];
        let path = path.into_iter().chain(std::env::split_paths(&system));
        let mut command = Command::new(self.shell[0]);
        command
            .args(&self.shell[1..])
            .args(["-eo", "pipefail", "-c"])
            .arg(format!(". ~/.state; set -a; exec 2>&1\n{script}"))
            .current_dir(self.current_dir())
            .env_clear()
            .envs(offline())
            .env("PATH", std::env::join_paths(path).unwrap())
            .env("HOME", self.home.path())
            .env("TMPDIR", self.home.path())
            .stdin(Stdio::null());
        command
    }

    /// Returns the output, as an error if the command failed.
    fn run(&self, command: &str) -> Result<String, String> {
        let save = "(( $? == 0 ))\npwd >~/.directory; unset PWD OLDPWD SHLVL; export -p >~/.state";
        let mut shell = self.shell(&format!("{command}\n{save}"));
        let output = finish(shell.stdout(Stdio::piped()).spawn().unwrap(), command);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        match output.status.success() {
            true => Ok(text),
            false => Err(text),
        }
    }

    fn start(&mut self, command: &str, expected: Option<&str>) {
        let log = format!(".background-{}", self.background.len());
        let log = self.home.path().join(log);
        // As in the other tests, a nearly full disk must not keep pods from starting.
        let flags = match starts_a_cluster(command) {
            true => format!("--eviction-hard '{EVICTION}'"),
            false => String::new(),
        };
        let mut shell = self.shell(&format!("exec {command} {flags}"));
        let child = shell.stdout(File::create(&log).unwrap()).spawn().unwrap();
        self.background.push(Background {
            command: command.to_owned(),
            child,
            log: log.clone(),
        });
        if let Some(expected) = expected {
            let output = || Ok(fs::read_to_string(&log).unwrap());
            println!("{}", expect(command, expected, output));
        }
    }

    /// Presses Ctrl-C in the other terminals, which must stop `euston dev` without an error.
    fn interrupt_all(&mut self) {
        for one in &mut self.background {
            if one.command.starts_with("euston dev") {
                kill_process(Pid::from_child(&one.child), Signal::INT).unwrap();
                let status = repeat("euston dev exits on Ctrl-C", || {
                    one.child.try_wait().unwrap().ok_or("running".to_owned())
                });
                let log = fs::read_to_string(&one.log).unwrap();
                assert!(status.success(), "euston dev: {status}\n{log}");
            }
        }
    }
}

fn starts_a_cluster(command: &str) -> bool {
    let starts = ["euston dev", "euston server ", "euston agent "];
    starts.iter().any(|start| command.starts_with(start))
}

/// Waits until `output` returns the expected text.
fn expect(command: &str, expected: &str, output: impl Fn() -> Result<String, String>) -> String {
    repeat(&format!("`{command}` prints\n{expected}"), || {
        output().and_then(|text| match matches(&text, expected) {
            true => Ok(text),
            false => Err(text),
        })
    })
}

/// Also reports the first failure, because a command that changes something may say less when it is repeated.
fn repeat<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    // A lower limit shortens the work on a page.
    let seconds = std::env::var("EUSTON_DOCS_PATIENCE").ok();
    let patience = seconds.map_or(PATIENCE, |s| Duration::from_secs(s.parse().unwrap()));
    let (started, mut first) = (Instant::now(), None);
    loop {
        let last = match attempt() {
            Ok(found) => return found,
            Err(last) => last,
        };
        let first = first.get_or_insert_with(|| last.clone());
        let is_late = started.elapsed() > patience;
        assert!(!is_late, "{what}\nfirst seen:\n{first}\nlast seen:\n{last}");
        std::thread::sleep(pause_after_command(started.elapsed()));
    }
}
