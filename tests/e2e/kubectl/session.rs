//! A cluster with one kubectl and a small Spin project, for the tests of SpinApp and `euston deploy`.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Kubectl, at_hand};
use crate::cluster::{Cluster, guest};

const MANIFEST: &str = r#"
spin_manifest_version = 2
application.name = "Corner_Shop"
variables.token = { required = true, secret = true }
trigger.http = [
  { route = "/...", component = "settings" },
  { route = "/bake", component = "tally" },
]
component.settings = { source = "settings.wasm", variables = { token = "<{{ token }}>" } }
component.tally = { source = "tally.wasm", key_value_stores = ["user_data"] }
"#;

/// Writes a project in which `/token` returns a variable and `/bake?bucket=user_data` increments a counter.
pub fn spin_project(parent: &Path) -> PathBuf {
    let directory = parent.join("project");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("spin.toml"), MANIFEST).unwrap();
    for name in ["settings.wasm", "tally.wasm"] {
        fs::copy(guest(name), directory.join(name)).unwrap();
    }
    directory
}

pub struct Session {
    pub cluster: Cluster,
    kubectl: Kubectl,
}

impl Session {
    /// `None` if there is no kubectl, which [`at_hand`] reports.
    pub fn start(args: &[&str]) -> Option<Self> {
        let kubectl = at_hand().pop()?;
        let cluster = Cluster::start(args);
        Some(Self { cluster, kubectl })
    }

    pub fn restart(self, args: &[&str]) -> Self {
        let cluster = self.cluster.kill_and_restart_with(args);
        Self { cluster, ..self }
    }

    /// Runs kubectl in the default namespace. A command that only reads is repeated until it has the expected result.
    pub fn expect(&self, line: &str, input: &str, wanted: (bool, &str)) {
        self.kubectl
            .expect(&self.cluster, "default", line, input, wanted);
    }

    /// Runs kubectl once, and returns all that it printed, whether or not it succeeded.
    pub fn run(&self, line: &str) -> String {
        self.kubectl.run(&self.cluster, "default", line, "").1
    }

    pub fn prints(&self, line: &str, text: &str) {
        self.expect(line, "", (true, text));
    }

    pub fn apply(&self, manifest: &str) {
        self.expect("apply -f -", manifest, (true, ""));
    }
}
