//! A JavaScript pod behaves like one Node.js process. The drivers are in tests/frameworks/node.

use std::process::Command;

use serde_json::json;
use test_support::databases::{PASSWORD, Server};

use super::{Project, succeed};
use crate::cluster::{Cluster, binary};
use crate::templates::in_repository;

fn copy(name: &str) -> Option<Project> {
    let project = Project::empty("typescript")?;
    let from = in_repository("tests/frameworks/node").join(name);
    succeed(Command::new("cp").arg("-R").args([&from, &project.path]));
    Some(project)
}

fn access(server: &Server) -> String {
    json!({"port": server.tls_port, "password": PASSWORD, "ca": server.ca_pem}).to_string()
}

fn drive(project: &Project, drivers: &[&str], env: &[(&str, String)]) {
    let cluster = Cluster::start(&[]);
    let app = project.deploy(&cluster, &[]);
    assert!(!app.stderr.contains("not be evaluated"), "{}", app.stderr);
    for driver in drivers {
        let mut node = project.command("node");
        node.arg(in_repository("tests/frameworks/node").join(driver));
        node.arg(binary()).arg(&app.url).envs(env.iter().cloned());
        succeed(node.env("KUBECONFIG", cluster.kubeconfig()));
    }
}

#[test]
fn a_pod_behaves_like_the_native_process() {
    let (Some(postgres), Some(redis)) = (Server::postgres(), Server::redis()) else {
        return;
    };
    let Some(project) = copy("app") else { return };
    let drivers = [
        "compare.mjs",
        "interleave.mjs",
        "network.mjs",
        "commands.mjs",
        "rollout.mjs",
    ];
    let env = [("POSTGRES", access(&postgres)), ("REDIS", access(&redis))];
    drive(&project, &drivers, &env);
}

mod nightly {
    use super::*;

    #[test]
    fn memory_stays_level() {
        let env = [("MIB", "1024".into()), ("REQUESTS", "40000".into())];
        let Some(project) = copy("app") else { return };
        drive(&project, &["memory.mjs"], &env);
    }

    #[test]
    fn cryptography_and_intl_give_the_native_results() {
        let Some(project) = copy("compiled") else {
            return;
        };
        drive(&project, &["compiled.mjs"], &[]);
    }

    /// A copy after `euston init`, with Node.js 24 and mongod in its `PATH`.
    fn initialized(name: &str) -> Option<Project> {
        let tools = in_repository("target/tools/node-servers/bin");
        if !tools.exists() {
            test_support::missing("Node.js 24 and mongod; run tests/fetch-tools.sh --extended");
            return None;
        }
        let mut project = copy(name)?;
        let path = format!("{}:{}", tools.display(), std::env::var("PATH").unwrap());
        project.env.push(("PATH".into(), path));
        for name in [
            "ASTRO_TELEMETRY_DISABLED",
            "NEXT_TELEMETRY_DISABLED",
            "npm_config_ignore_scripts",
        ] {
            project.env.push((name.into(), "true".into()));
        }
        succeed(project.command(binary()).arg("init"));
        Some(project)
    }

    #[test]
    fn stock_drivers_and_frameworks_behave_as_in_node() {
        let servers = (Server::postgres(), Server::mysql(), Server::redis());
        let (Some(postgres), Some(mysql), Some(redis)) = servers else {
            return;
        };
        let Some(project) = initialized("ecosystem") else {
            return;
        };
        let env = [
            ("POSTGRES", access(&postgres)),
            ("MYSQL", access(&mysql)),
            ("REDIS", access(&redis)),
        ];
        drive(&project, &["ecosystem.mjs"], &env);
    }

    fn check_server(name: &str) {
        let Some(project) = initialized(&format!("servers/{name}")) else {
            return;
        };
        let cluster = Cluster::start(&[]);
        let app = project.deploy(&cluster, &[]);
        let origin = match name {
            "sveltekit" => format!("-Horigin: {}", app.url.replace("http:", "https:")),
            _ => format!("-Horigin: {}", app.url),
        };
        let form = [&*origin, "-Haccept: text/html", "-dname=form"];
        app.check(&[
            ("/?name=Zo%C3%AB", &[], 200, "Hello, Zoë"),
            ("/", &[], 200, "set-cookie: seen=yes"),
            ("POST /", &form, 200, "Hello, form"),
            ("/robots.txt", &[], 200, "User-agent"),
            ("/server/index.js", &[], 404, ""),
            ("/server/entry.mjs", &[], 404, ""),
        ]);
    }

    #[test]
    fn the_server_of_astro_runs() {
        check_server("astro");
    }

    #[test]
    fn the_server_of_sveltekit_runs() {
        check_server("sveltekit");
    }

    #[test]
    fn the_server_of_next_runs() {
        check_server("next");
    }

    #[test]
    fn the_server_of_react_router_runs() {
        check_server("react-router");
    }
}
