//! Which cluster and namespace a command in a project uses.

use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};

use crate::harness::cluster::{Cluster, binary, finish, guest};
use crate::harness::site::assert_fails;

/// A project whose kubeconfig has the contexts `production`, which is current, and `staging`.
struct Project(tempfile::TempDir);

impl Project {
    fn new(production: &Cluster, staging: &Cluster) -> Self {
        let mut merged =
            json!({"current-context": "production", "clusters": [], "users": [], "contexts": []});
        for (name, cluster) in [("production", production), ("staging", staging)] {
            let text = fs::read_to_string(cluster.kubeconfig()).unwrap();
            let mut own: Value = serde_saphyr::from_str(&text).unwrap();
            own["contexts"][0]["context"] = json!({"cluster": name, "user": name});
            for list in ["clusters", "users", "contexts"] {
                own[list][0]["name"] = json!(name);
                merged[list]
                    .as_array_mut()
                    .unwrap()
                    .push(own[list][0].take());
            }
        }
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("kubeconfig"), merged.to_string()).unwrap();
        fs::create_dir(dir.path().join("src")).unwrap();
        fs::copy(guest("hello.wasm"), dir.path().join("src/a.wasm")).unwrap();
        Self(dir)
    }

    fn write(&self, keys: &str) {
        fs::write(self.0.path().join("euston.toml"), keys).unwrap();
    }

    /// Runs in a subdirectory.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(self.0.path().join("src"))
            .env("KUBECONFIG", self.0.path().join("kubeconfig"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// `euston LINE`, where `_` stands for a space within an argument.
    fn run(&self, line: &str) -> Output {
        let words = line.split(' ').map(|word| word.replace('_', " "));
        finish(self.command(binary()).args(words).spawn().unwrap(), line)
    }

    /// Returns stdout and stderr.
    #[track_caller]
    fn succeeds(&self, line: &str) -> [String; 2] {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
    }

    fn succeeds_on_terminal(&self, line: &str, answer: &str) -> bool {
        let child = self
            .command("script")
            .args(["-qec", &format!("\"$EUSTON\" {line}"), "/dev/null"])
            .env("SHELL", "/bin/sh")
            .env("EUSTON", binary())
            .stdin(Stdio::piped())
            .spawn();
        let mut child = child.expect("`script` from util-linux provides the terminal");
        writeln!(child.stdin.take().unwrap(), "{answer}").unwrap();
        finish(child, line).status.success()
    }
}

#[test]
fn a_command_follows_the_project_or_warns_and_names_what_it_destroys() {
    const PURGE: &str = "db delete shop --purge -o json";
    const KEYS: &str = "context = 'staging'\nnamespace = 'kube-public'";
    let (production, staging) = (Cluster::start(&[]), Cluster::start(&[]));
    let project = Project::new(&production, &staging);
    let targets = [
        "--context production -n default",
        "--context staging -n kube-public",
    ];
    let create = || {
        for flags in targets {
            project.succeeds(&format!(
                "db execute shop CREATE_TABLE_IF_NOT_EXISTS_t(a) --create {flags}"
            ));
        }
    };
    let existing =
        || targets.map(|flags| project.succeeds(&format!("db list {flags}"))[0].contains("shop"));

    create();
    for (keys, why) in [
        ("edition = 2\ncontext = 'absent'", "no context \"absent\""),
        ("edition = 2\ncontext = 'staging", "euston.toml: line 2"),
        ("edition = 3", "expected 1 or 2"),
    ] {
        project.write(keys);
        for line in [
            PURGE,
            "status",
            "image list",
            "backup save b",
            "snapshot save s",
            "dashboard --no-open",
            "deploy a.wasm",
        ] {
            assert_fails(&project.run(line), why);
        }
    }
    project.write(&format!("edition = 2\n{KEYS}"));
    project.succeeds(PURGE);
    assert_eq!(existing(), [true, false]);
    let namespaced = [
        PURGE,
        "db execute a SELECT_1;DELETE_FROM_t",
        "db restore a --to 1m --yes",
        "app delete a --yes -o json",
        "secret delete a b",
        "kv delete a",
        "event purge a",
        "event dead-letters delete a",
        "volume move a",
    ];
    let global = [
        "image delete a:b",
        "image prune",
        "token delete a",
        "member remove a",
    ];
    for (lines, start) in [
        (&namespaced[..], "Target: namespace kube-public of https://"),
        (&global, "Target: https://"),
    ] {
        for line in lines {
            let stderr = String::from_utf8(project.run(line).stderr).unwrap();
            let first = stderr.lines().next().unwrap_or_default();
            assert!(
                first.starts_with(start) && first.ends_with("(context staging)"),
                "{line}: {stderr}"
            );
        }
    }
    assert!(project.succeeds("deploy a.wasm --dry-run")[0].contains("namespace: kube-public"));
    create();
    assert_eq!(project.succeeds("db execute shop SELECT_1;")[1], "");
    let [undo, _] = project.succeeds("db delete shop");
    assert!(
        undo.contains("-n kube-public --context 'staging'"),
        "{undo}"
    );

    create();
    project.write(KEYS);
    assert!(project.succeeds_on_terminal("db list", "n"));
    assert!(!project.succeeds_on_terminal(PURGE, "n"));
    assert_eq!(existing(), [true, true]);
    assert!(project.succeeds_on_terminal(PURGE, "y"));
    assert_eq!(existing(), [false, true]);
    create();
    let [_, warning] = project.succeeds(PURGE);
    assert!(
        warning.starts_with("warning: ") && warning.contains("deploys to the context \"staging\""),
        "{warning}"
    );
    assert_eq!(existing(), [false, true]);
}
