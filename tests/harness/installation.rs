//! Machines that run an installed copy of the binary as a user without root, and their node processes.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use euston_tests::wait::until;
use rustix::process::Pid;
use serde_json::{Value, json};

use super::cluster::{binary, guest};
use super::site::{Machine, Site, available, client, deployment};
use super::{events, web};

/// The user and group of the machines if the tests run as root.
const NOBODY: u32 = 65_534;

/// A site whose machines run a copy of the binary, each with a configuration file.
pub struct Installation {
    pub site: Site,
    pub user: Option<u32>,
}

impl Installation {
    pub fn new() -> Self {
        let user = rustix::process::geteuid().is_root().then_some(NOBODY);
        let site = Site::new();
        chown(site.dir.path(), user, user).unwrap();
        fs::create_dir(site.data("bin")).unwrap();
        let installation = Self { site, user };
        installation.install(&binary());
        installation
    }

    pub fn program(&self) -> PathBuf {
        self.site.data("bin/euston")
    }

    /// Replaces the binary as a package manager does. Returns the inode of the new file.
    pub fn install(&self, file: &Path) -> u64 {
        let new = self.program().with_extension("new");
        // A descriptor for writing could leak into another test's child, and the file could then not be executed.
        let mut install = Command::new("install");
        assert!(install.arg(file).arg(&new).status().unwrap().success());
        fs::rename(new, self.program()).unwrap();
        self.program().metadata().unwrap().ino()
    }

    pub fn configure(&self, name: &str, settings: &Value) {
        fs::write(
            self.site.data(&format!("{name}.yaml")),
            settings.to_string(),
        )
        .unwrap();
    }

    pub fn command(&self, role: &str, name: &str, number: u8, settings: &Value) -> Command {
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
    pub fn server(&self, settings: &Value) -> Machine {
        Machine::spawn(&mut self.command("server", "s1", 1, settings))
    }

    /// The agent `w1`.
    pub fn agent(&self) -> Machine {
        let settings = json!({"server": self.site.url(1), "token": self.site.token("agent")});
        Machine::spawn(&mut self.command("agent", "w1", 101, &settings))
    }

    /// Runs one replica of a guest on a node, behind a node port. `pod` and `container` add to their specs.
    pub async fn run(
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
        self.apply(manifest).await;
        let client = client(&self.site.kubeconfig("s1")).await;
        web::node_port(&client, name, port).await;
        available(&client, name, 1).await;
    }

    /// Applies an object in the namespace `default`.
    pub async fn apply(&self, mut object: Value) {
        object["metadata"]["namespace"] = json!("default");
        events::apply(&client(&self.site.kubeconfig("s1")).await, object).await;
    }

    /// Runs `euston reload` for a machine, and returns its error.
    pub async fn reload(&self, name: &str) -> Result<(), String> {
        let mut command = tokio::process::Command::new(binary());
        command.args(["reload", "--timeout", "2m", "--data-dir"]);
        let output = command.arg(self.site.data(name)).output().await.unwrap();
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    }

    /// The URL of a node port, once it responds.
    pub async fn url(&self, machine: u8, port: u16) -> String {
        let url = format!("http://{}:{port}", self.site.address(machine));
        until("the node port responds", || web::get_once(&url)).await;
        url
    }

    /// The uid of a Deployment's only pod, which must be ready, and the time at which it became ready.
    pub async fn readiness(&self, name: &str) -> [Value; 2] {
        let path = format!("/api/v1/namespaces/default/pods?labelSelector=app%3D{name}");
        let list = events::get(&client(&self.site.kubeconfig("s1")).await, &path).await;
        let [pod] = &list["items"].as_array().unwrap()[..] else {
            panic!("not one pod: {list}");
        };
        let mut conditions = pod["status"]["conditions"].as_array().unwrap().iter();
        let ready = conditions.find(|one| one["type"] == "Ready").unwrap();
        assert_eq!(ready["status"], "True", "{pod}");
        [&pod["metadata"]["uid"], &ready["lastTransitionTime"]].map(Value::clone)
    }
}

pub fn on(node: &str) -> Value {
    json!({"nodeSelector": {"kubernetes.io/hostname": node}})
}

/// A readiness probe that would take the pod out of its Service after each start.
pub fn slow_probe() -> Value {
    json!({"readinessProbe": {"httpGet": {"path": "/healthz", "port": 80}, "initialDelaySeconds": 2}})
}

/// The machine's node process, once there is exactly one and it is not `former`.
pub async fn node_process(machine: &Machine, former: Option<Pid>) -> Pid {
    until("the machine has one new node process", || async {
        match machine.node_processes()[..] {
            [one] if Some(one) != former => Ok(one),
            ref other => Err(format!("{other:?}")),
        }
    })
    .await
}

pub async fn ended(pid: Pid) {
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

/// The inodes of the programs that a machine and its node run.
pub async fn programs(machine: &Machine) -> [u64; 2] {
    let pids = [
        Pid::from_child(&machine.child),
        node_process(machine, None).await,
    ];
    pids.map(|pid| {
        fs::metadata(format!("/proc/{}/exe", pid.as_raw_pid()))
            .unwrap()
            .ino()
    })
}
