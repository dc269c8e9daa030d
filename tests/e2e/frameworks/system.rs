//! Random file, lock and socket operations, natively and in pods. The generator is in tests/frameworks/system.

use super::{Project, succeed};
use crate::clients::fetched;
use crate::cluster::Cluster;
use crate::templates::in_repository;

const SOURCES: &str = "tests/frameworks/system";

/// Copies an interpreter into a directory of the project.
pub fn add_interpreter(project: &Project, name: &str, directory: &str) {
    let source = in_repository(SOURCES).join(name);
    succeed(project.command("cp").arg("-R").arg(source).arg(directory));
}

pub struct Comparison {
    pub language: &'static str,
    /// Its image has the interpreter.
    pub deployment: &'static str,
    /// The interpreter's command in the project's directory.
    pub native: String,
    /// The interpreter's command for `kubectl exec`.
    pub pod: &'static str,
}

impl Comparison {
    pub fn run_quick(&self, project: &Project, cluster: &Cluster) {
        self.run(project, cluster, &[]);
    }

    pub fn run_long(&self, project: &Project, cluster: &Cluster) {
        self.run(project, cluster, &["--count=100"]);
    }

    fn run(&self, project: &Project, cluster: &Cluster, flags: &[&str]) {
        let Some(kubectl) = fetched("kubectl-1.37", "fetch-kubectl.sh") else {
            return;
        };
        let path = format!("{}:{}", kubectl.display(), std::env::var("PATH").unwrap());
        let mut command = project.command("python3");
        let script = in_repository(SOURCES).join("compare.py");
        command.arg("-B").arg(script).arg(self.language).args(flags);
        command.args(["--deployment", self.deployment]);
        command.args(["--native", &self.native, "--pod", self.pod]);
        command.env("KUBECONFIG", cluster.kubeconfig());
        succeed(command.env("PATH", path));
    }
}
