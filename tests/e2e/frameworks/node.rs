//! A JavaScript pod behaves like one Node.js process. The drivers are in tests/frameworks/node.

use std::path::Path;

use serde_json::json;
use test_support::databases::{PASSWORD, Server};

use super::system::{Comparison, add_interpreter};
use super::{Project, succeed};
use crate::clients::fetched;
use crate::cluster::{Cluster, binary, free_port};
use crate::templates::in_repository;

fn copy(name: &str) -> Option<Project> {
    Project::copy("typescript", &format!("node/{name}"))
}

/// A copy after `euston init`, with a directory of fetched programs in its `PATH`.
fn initialized(name: &str, programs: &Path) -> Option<Project> {
    let mut project = copy(name)?;
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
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

fn access(server: &Server) -> String {
    json!({"port": server.tls_port, "password": PASSWORD, "ca": server.ca_pem}).to_string()
}

fn drive(project: &Project, drivers: &[&str], env: &[(&str, String)]) {
    drive_after(|_| {}, project, drivers, env);
}

fn drive_after(
    first: impl FnOnce(&Cluster),
    project: &Project,
    drivers: &[&str],
    env: &[(&str, String)],
) {
    // The drivers look up names that only the node's proxy knows.
    if !test_support::isolation::has_own_network() {
        return test_support::missing("a network namespace");
    }
    let Some(kubectl) = fetched("kubectl-1.37/kubectl", "fetch-kubectl.sh") else {
        return;
    };
    let proxy_port = free_port().to_string();
    let proxy = format!("http://127.0.0.1:{proxy_port}");
    let cluster = Cluster::start_with_env(&[], &[("HTTP_PROXY", &proxy)]);
    let app = project.deploy(&cluster, &[]);
    assert!(!app.stderr.contains("not be evaluated"), "{}", app.stderr);
    first(&cluster);
    for driver in drivers {
        let mut node = project.command("node");
        node.arg(in_repository("tests/frameworks/node").join(driver));
        node.arg(binary()).arg(&app.url).envs(env.iter().cloned());
        node.env("KUBECTL", &kubectl);
        node.env("NODE_PROXY_PORT", &proxy_port);
        succeed(node.env("KUBECONFIG", cluster.kubeconfig()));
    }
}

/// Adds the interpreter to a copy of `app`.
fn prepare_comparison(project: &Project) -> Option<Comparison> {
    add_interpreter(project, "interpreter.mjs", "scripts");
    let node = fetched("node/bin/node", "fetch-node.sh")?;
    Some(Comparison {
        language: "node",
        deployment: "process",
        native: format!("'{}' scripts/interpreter.mjs", node.display()),
        pod: "node scripts/interpreter.mjs",
    })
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
        "http.mjs",
        "services.mjs",
        "commands.mjs",
        "rollout.mjs",
    ];
    let env = [("POSTGRES", access(&postgres)), ("REDIS", access(&redis))];
    let Some(comparison) = prepare_comparison(&project) else {
        return;
    };
    let compare = |cluster: &Cluster| comparison.run_quick(&project, cluster);
    drive_after(compare, &project, &drivers, &env);
}

/// Deploys one of `servers/`, which all have the same routes. Returns its URL.
fn check_server(project: &Project, cluster: &Cluster, name: &str) -> String {
    let app = project.deploy(cluster, &["--name", name]);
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
    app.url.clone()
}

/// They share a cluster, which compiles the engine once.
#[test]
fn the_servers_of_hono_fastify_nest_astro_and_sveltekit_run() {
    let Some(node) = fetched("node/bin", "fetch-node.sh") else {
        return;
    };
    let installed = in_repository("target/tools/frameworks/typescript/servers");
    let cluster = Cluster::start(&["--optimized-only"]);
    for name in ["hono", "fastify", "nest", "astro", "sveltekit"] {
        eprintln!("checking {name}");
        let Some(project) = initialized(&format!("servers/{name}"), &node) else {
            return;
        };
        let packages = ["node_modules", ".euston"].map(|part| installed.join(name).join(part));
        succeed(project.command("cp").arg("-R").args(packages).arg("."));
        check_server(&project, &cluster, name);
    }
}

mod nightly {
    use super::*;

    #[test]
    fn files_and_sockets_behave_as_on_linux() {
        let Some(project) = copy("app") else { return };
        if let Some(comparison) = prepare_comparison(&project) {
            let cluster = Cluster::start(&[]);
            project.deploy(&cluster, &[]);
            comparison.run_long(&project, &cluster);
        }
    }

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

    /// The directory also has mongod.
    fn with_node_24(name: &str) -> Option<Project> {
        initialized(
            name,
            &fetched("node-servers/bin", "fetch-tools.sh --extended")?,
        )
    }

    #[test]
    fn stock_drivers_and_frameworks_behave_as_in_node() {
        let servers = (Server::postgres(), Server::mysql(), Server::redis());
        let (Some(postgres), Some(mysql), Some(redis)) = servers else {
            return;
        };
        let Some(project) = with_node_24("ecosystem") else {
            return;
        };
        let env = [
            ("POSTGRES", access(&postgres)),
            ("MYSQL", access(&mysql)),
            ("REDIS", access(&redis)),
        ];
        drive(&project, &["ecosystem.mjs"], &env);
    }

    #[test]
    fn stock_http_clients_and_websockets_behave_as_in_node() {
        if let Some(project) = with_node_24("clients") {
            drive(&project, &["clients.mjs"], &[]);
        }
    }

    fn check_alone(name: &str) {
        if let Some(project) = with_node_24(&format!("servers/{name}")) {
            check_server(&project, &Cluster::start(&[]), name);
        }
    }

    fn check_next(name: &str) {
        let Some(project) = with_node_24(&format!("servers/{name}")) else {
            return;
        };
        let cluster = Cluster::start(&[]);
        let url = check_server(&project, &cluster, name);
        let mut node = project.command("node");
        node.arg(in_repository("tests/frameworks/node/actions.mjs"));
        succeed(node.arg(binary()).arg(url));
    }

    #[test]
    fn the_server_of_next_runs() {
        check_next("next");
    }

    #[test]
    fn the_server_of_next_15_runs_with_its_edge_runtime() {
        check_next("next-15");
    }

    #[test]
    fn the_server_of_nuxt_runs() {
        check_alone("nuxt");
    }

    #[test]
    fn the_server_of_react_router_runs() {
        check_alone("react-router");
    }
}
