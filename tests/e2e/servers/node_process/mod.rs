//! The node's own process: its confinement, its crashes and its replacement. The machines run as a user without root.

mod confinement;
mod crash;
mod reload;

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;

use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::web;

/// The user and group of the machines if the tests run as root.
const NOBODY: u32 = 65_534;

/// A site whose machines run a copy of the binary, each with a configuration file.
struct Installation {
    site: Site,
    user: Option<u32>,
}

impl Installation {
    fn new(network: u8) -> Self {
        let user = rustix::process::geteuid().is_root().then_some(NOBODY);
        let site = Site::new(network);
        chown(site.dir.path(), user, user).unwrap();
        fs::create_dir(site.data("bin")).unwrap();
        let installation = Self { site, user };
        installation.install(&binary());
        installation
    }

    fn program(&self) -> PathBuf {
        self.site.data("bin/euston")
    }

    /// Replaces the binary as a package manager does. Returns the inode of the new file.
    fn install(&self, file: &Path) -> u64 {
        let new = self.program().with_extension("new");
        // A descriptor for writing could leak into another test's child, and the file could then not be executed.
        let mut install = Command::new("install");
        assert!(install.arg(file).arg(&new).status().unwrap().success());
        fs::rename(new, self.program()).unwrap();
        self.program().metadata().unwrap().ino()
    }

    fn configure(&self, name: &str, settings: &Value) {
        fs::write(
            self.site.data(&format!("{name}.yaml")),
            settings.to_string(),
        )
        .unwrap();
    }

    fn command(&self, role: &str, name: &str, number: u8, settings: &Value) -> Command {
        self.configure(name, settings);
        let mut command = Command::new(self.program());
        command.args(self.site.command(role, name, number).get_args());
        command.args(["--config", &format!("{name}.yaml")]);
        command.current_dir(self.site.dir.path());
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command
    }

    /// The server `s1`.
    fn server(&self, settings: &Value) -> Machine {
        Machine::spawn(&mut self.command("server", "s1", 1, settings))
    }

    /// The agent `w1`.
    fn agent(&self) -> Machine {
        let settings = json!({"server": self.site.url(1), "token": self.site.token("agent")});
        Machine::spawn(&mut self.command("agent", "w1", 101, &settings))
    }

    /// Runs one replica of a guest on a node, behind a node port. `pod` and `container` add to their specs.
    async fn run(
        &self,
        (name, guest_name): (&str, &str),
        port: u16,
        mut pod: Value,
        mut container: Value,
    ) {
        let image = format!("{guest_name}:v1");
        self.site.ask(
            "s1",
            &[
                "image",
                "push",
                &guest(&format!("{guest_name}.wasm")),
                &image,
            ],
        );
        (container["name"], container["image"]) = (json!("main"), json!(image));
        pod["containers"] = json!([container]);
        let mut manifest = json!(deployment(name, 1));
        manifest["spec"]["template"]["spec"] = pod;
        self.apply(&manifest);
        let client = client(&self.site.kubeconfig("s1")).await;
        web::node_port(&client, name, port).await;
        available(&client, name, 1).await;
    }

    fn apply(&self, manifest: &Value) {
        let kubectl = self.site.kubectl("s1");
        kubectl.run("apply -f -", &manifest.to_string()).unwrap();
    }

    /// The URL of a node port, once it responds.
    async fn url(&self, machine: u8, port: u16) -> String {
        let url = format!("http://{}:{port}", self.site.address(machine));
        until("the node port responds", || web::get_once(&url)).await;
        url
    }

    /// The uid of a Deployment's only pod, and the state and time of its condition `Ready`.
    fn readiness(&self, name: &str) -> String {
        let ready = r#".status.conditions[?(@.type=="Ready")]"#;
        let fields =
            ["status", "lastTransitionTime"].map(|field| format!("{{.items[*]{ready}.{field}}}"));
        let get = format!(
            "get pods -l app={name} -o jsonpath={{.items[*].metadata.uid}}{}",
            fields.concat()
        );
        let found = self.site.kubectl("s1").run(&get, "").unwrap();
        assert_eq!(found.matches("True").count(), 1, "{found}");
        found
    }
}

fn on(node: &str) -> Value {
    json!({"nodeSelector": {"kubernetes.io/hostname": node}})
}

/// A readiness probe that would take the pod out of its Service after each start.
fn slow_probe() -> Value {
    json!({"readinessProbe": {"httpGet": {"path": "/healthz", "port": 80}, "initialDelaySeconds": 2}})
}

/// The machine's node process, once there is exactly one and it is not `former`.
async fn node_process(machine: &Machine, former: Option<Pid>) -> Pid {
    until("the machine has one new node process", || async {
        match machine.node_processes()[..] {
            [one] if Some(one) != former => Ok(one),
            ref other => Err(format!("{other:?}")),
        }
    })
    .await
}

async fn ended(pid: Pid) {
    until("the process has ended", || async {
        let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid()));
        let threads = fs::read_dir(format!("/proc/{}/task", pid.as_raw_pid()));
        match stat {
            Ok(stat) if !stat.contains(") Z ") || threads.map_or(0, Iterator::count) > 1 => {
                Err(stat)
            }
            _ => Ok(()),
        }
    })
    .await;
}
