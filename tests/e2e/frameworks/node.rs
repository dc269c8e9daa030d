//! A JavaScript pod behaves like one Node.js process. The drivers are in tests/frameworks/node.

use std::process::Command;

use serde_json::json;
use test_support::databases::{PASSWORD, Server};

use super::{Project, succeed};
use crate::cluster::{Cluster, binary};
use crate::templates::in_repository;

fn drive(drivers: &[&str], env: &[(&str, String)]) {
    let Some(project) = Project::empty("typescript") else {
        return;
    };
    let from = in_repository("tests/frameworks/node/app");
    succeed(Command::new("cp").arg("-R").args([&from, &project.path]));
    let cluster = Cluster::start(&[]);
    let app = project.deploy(&cluster, &[]);
    assert!(!app.stderr.contains("not be evaluated"), "{}", app.stderr);
    for driver in drivers {
        let mut node = project.command("node");
        node.arg(from.with_file_name(driver));
        node.arg(binary()).arg(&app.url).envs(env.iter().cloned());
        succeed(node.env("KUBECONFIG", cluster.kubeconfig()));
    }
}

#[test]
fn a_pod_behaves_like_the_native_process() {
    let (Some(postgres), Some(redis)) = (Server::postgres(), Server::redis()) else {
        return;
    };
    let access = |server: &Server| {
        json!({"port": server.tls_port, "password": PASSWORD, "ca": server.ca_pem}).to_string()
    };
    let drivers = [
        "compare.mjs",
        "interleave.mjs",
        "network.mjs",
        "commands.mjs",
        "rollout.mjs",
        // Last, because it leaves responses open, for which `server.close` would wait.
        "memory.mjs",
    ];
    let env = [("POSTGRES", access(&postgres)), ("REDIS", access(&redis))];
    drive(&drivers, &env);
}

mod nightly {
    #[test]
    fn memory_stays_level() {
        let env = [("MIB", "1024".into()), ("REQUESTS", "40000".into())];
        super::drive(&["memory.mjs"], &env);
    }
}
