//! The templates of Go, Python and TypeScript, and the applications in tests/frameworks, are built by their adapters and deployed.

mod chain;
mod go;
mod node;
mod python;
mod server_code;
mod settings;
mod system;
mod tokio_service;
mod typescript;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use euston_tests::wait::until;

use crate::cluster::{Cluster, binary, finish};
use crate::templates::{in_repository, offline};

/// A project in a temporary directory, whose commands need no registry.
pub struct Project {
    pub path: PathBuf,
    /// From `tests/frameworks/LANGUAGE/fetch.sh`.
    env: Vec<(String, String)>,
    _dir: tempfile::TempDir,
}

/// A project that `euston deploy` has deployed.
pub struct Deployed {
    pub url: String,
    /// Includes the build's warnings.
    pub stderr: String,
}

impl Project {
    fn empty(language: &str) -> Option<Self> {
        let file = in_repository(&format!("target/tools/frameworks/{language}/env"));
        let Ok(text) = fs::read_to_string(file) else {
            test_support::missing(&format!(
                "the packages for {language}; run tests/fetch-tools.sh"
            ));
            return None;
        };
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let dir = tempfile::tempdir().unwrap();
        Some(Self {
            path: dir.path().join("my-app"),
            env: Vec::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))),
            _dir: dir,
        })
    }

    /// A copy of `tests/frameworks/LANGUAGE`; `None` if its packages were not fetched.
    pub fn application(language: &str) -> Option<Self> {
        Self::copy(language, language)
    }

    /// A copy of `tests/frameworks/DIRECTORY`; `None` if the language's packages were not fetched.
    fn copy(language: &str, directory: &str) -> Option<Self> {
        let project = Self::empty(language)?;
        let from = in_repository("tests/frameworks").join(directory);
        succeed(Command::new("cp").arg("-R").args([&from, &project.path]));
        Some(project)
    }

    /// The result of `euston new my-app`; `None` if its packages were not fetched.
    pub fn template(language: &str) -> Option<Self> {
        let project = Self::empty(language)?;
        let mut new = Command::new(binary());
        new.args(["new", "my-app", "--template", language]);
        succeed(new.current_dir(project.path.parent().unwrap()));
        Some(project)
    }

    /// Runs in the project's directory.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.path);
        command.envs(offline()).envs(self.env.iter().cloned());
        command
    }

    pub fn euston(&self, cluster: &Cluster, args: &[&str]) -> Output {
        let mut command = self.command(binary());
        output(command.args(args).env("KUBECONFIG", cluster.kubeconfig()))
    }

    /// Returns stdout of `euston ARGS`, which must succeed.
    #[track_caller]
    pub fn stdout(&self, cluster: &Cluster, args: &[&str]) -> String {
        texts(&self.euston(cluster, args)).0
    }

    #[track_caller]
    pub fn deploy(&self, cluster: &Cluster, flags: &[&str]) -> Deployed {
        let (url, stderr) = texts(&self.euston(cluster, &[&["deploy"], flags].concat()));
        Deployed {
            url: url.trim().to_owned(),
            stderr,
        }
    }
}

impl Deployed {
    /// The head and the body of the response. `request` is a path, or a method and a path; `more` are arguments of curl.
    #[track_caller]
    pub fn curl(&self, request: &str, more: &[&str]) -> String {
        let (method, path) = request.split_once(' ').unwrap_or(("", request));
        let mut curl = Command::new("curl");
        curl.args(["-sSi", "-m60", &format!("{}{path}", self.url)]);
        match method {
            "" => &mut curl,
            "HEAD" => curl.arg("--head"),
            _ => curl.args(["-X", method]),
        };
        succeed(curl.args(more))
    }

    /// Each case is the arguments of [`Self::curl`], a status, and a part of the head or the body.
    #[track_caller]
    pub fn check(&self, cases: &[(&str, &[&str], u16, &str)]) {
        for (request, more, status, part) in cases {
            let response = self.curl(request, more);
            let has_status = response.contains(&format!("HTTP/1.1 {status} "));
            assert!(
                has_status && response.contains(part),
                "{request}: {response}"
            );
        }
    }

    /// The routes that all templates have.
    #[track_caller]
    pub fn check_template_routes(&self) {
        self.check(&[
            ("/", &[], 200, "Hello, world!\n"),
            ("POST /visits", &[], 200, "Visit 1\n"),
            ("POST /visits", &[], 200, "Visit 2\n"),
            ("/other", &[], 404, ""),
        ]);
    }
}

fn body(app: &Deployed, path: &str) -> String {
    let response = app.curl(path, &[]);
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

async fn until_body(app: &Deployed, path: &str, is_expected: impl Fn(&str) -> bool) {
    until(path, || async {
        let body = body(app, path);
        is_expected(&body).then_some(()).ok_or(body)
    })
    .await;
}

fn output(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let child = command.stderr(Stdio::piped()).spawn().unwrap();
    finish(child, &format!("{command:?}"))
}

#[track_caller]
fn texts(output: &Output) -> (String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{stdout}{stderr}");
    (stdout, stderr)
}

/// Returns stdout of a command that must succeed.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    texts(&output(command)).0
}
