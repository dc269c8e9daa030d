//! The order of the top-level modules within a crate.

use super::{imports, metadata, sources};
use std::collections::BTreeSet;

/// Top-level modules, highest layer first. A module may use only those in later rows.
type Layers = &'static [&'static [&'static str]];

/// Checks the modules of a crate's source folder. The crate's root may use all of them.
fn check(folder: &str, layers: Layers) {
    check_sources(folder, layers, |code| code);
}

/// Checks the submodules of one top-level module, as if it were a crate.
fn check_part(folder: &str, part: &str, layers: Layers) {
    check_sources(&format!("{folder}/{part}"), layers, |code| {
        code.replace("crate::", "outer::")
            .replace(&format!("outer::{part}::"), "crate::")
    });
}

fn check_sources(folder: &str, layers: Layers, rewrite: impl Fn(String) -> String) {
    let folder = metadata().workspace_root.join(folder);
    let layer = |name: &str| layers.iter().position(|row| row.contains(&name));
    let mut missing: BTreeSet<&str> = layers.concat().into_iter().collect();
    let mut wrong = Vec::new();
    for (path, code) in sources(&folder) {
        let file = path.strip_prefix(&folder).unwrap().to_str().unwrap();
        if matches!(file, "lib.rs" | "main.rs" | "mod.rs") {
            continue;
        }
        let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
        let module: Vec<&str> = module.split('/').collect();
        let top = module[0];
        missing.retain(|name| *name != top);
        let Some(own) = layer(top) else {
            wrong.push(format!("{file}: {top} has no layer"));
            continue;
        };
        for name in imports::top_level_names(&module, &rewrite(code)) {
            // A name without a layer is a re-export of the root, which could hide an upward import.
            if name != top && layer(name).is_none_or(|other| other <= own) {
                wrong.push(format!(
                    "{file} uses crate::{name}, which is not a module below {top}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(missing.is_empty(), "there are no modules {missing:?}");
}

#[test]
fn the_command_line_imports_only_lower_layers() {
    check(
        "cli/src",
        &[
            // These need the whole command line.
            &["node_plan", "preflight"],
            &["config_file", "manual", "node_process"],
            &["args"],
            &["machine"],
            &["developer"],
            &["operator"],
            &["common"],
        ],
    );
    check_part(
        "cli/src",
        "machine",
        &[
            &["dev", "hollow"],
            &["server"],
            &["agent", "cloud", "reload", "store"],
            &["node_options"],
            &[
                "api_options",
                "config_flag",
                "gateway",
                "node_images",
                "registration",
                "scheduling",
            ],
        ],
    );
    check_part(
        "cli/src",
        "developer",
        &[
            &["dashboard", "init", "new", "secret"],
            &["app"],
            &["deploy"],
            &["db", "event", "image", "kv"],
            &["spin_project"],
        ],
    );
    check_sources(
        "cli/src/developer/deploy",
        &[
            &["upload", "watch"],
            &["rollout"],
            &["commit"],
            &["site", "validate"],
            &["objects"],
            &["compat", "load", "wait"],
            &["plan"],
            &["cluster", "settings"],
        ],
        |code| {
            code.replace("crate::", "outer::")
                .replace("outer::developer::deploy::", "crate::")
        },
    );
    check_part(
        "cli/src",
        "operator",
        &[
            &["member", "snapshot", "volume"],
            &[
                "backup",
                "certificate",
                "encryption",
                "kubeconfig",
                "status",
                "token",
                "version",
            ],
        ],
    );
    check_part(
        "cli/src",
        "common",
        &[
            &["destination", "streaming"],
            &["acme", "cluster"],
            &["global"],
            &["logging", "signals"],
            &[
                "download",
                "executor",
                "kubeconfig_file",
                "output",
                "parse",
                "partial_file",
                "proxy",
                "retries",
                "sessions",
            ],
            &["terminal", "unreachable", "version"],
        ],
    );
}

#[test]
fn the_builder_imports_only_lower_layers() {
    check(
        "cli/builder/src",
        &[
            &["init", "run", "template"],
            &["site"],
            &["files", "server_code"],
            &["project"],
            &["adapter"],
            &["languages"],
            &["tokio"],
            &["go", "python", "rust", "typescript"],
            &["language"],
            &["credentials", "launch"],
            &["docker", "handler"],
            &["cache", "shell", "toolchain", "tree"],
        ],
    );
}

#[test]
fn the_tokio_adapter_imports_only_lower_layers() {
    check(
        "cli/builder/src/tokio/adapter/build",
        &[
            &["c_compiler", "resolve", "telemetry", "wrapper"],
            &["copies", "workspace"],
            &["cargo", "plan"],
            &["crates", "system"],
            &["error"],
            &["edit", "json", "version"],
        ],
    );
    check(
        "cli/builder/src/tokio/adapter/runtime",
        &[
            &["process", "selector", "socket_calls", "socket_io"],
            &["lookup", "signals", "watch"],
            &["libc", "sockets"],
            &["host"],
        ],
    );
}

#[test]
fn the_control_plane_imports_only_lower_layers() {
    check(
        "control/plane/src",
        &[
            &["server"],
            &["plane"],
            &[
                "acme",
                "certificate",
                "encryption",
                "library_routes",
                "releases",
            ],
        ],
    );
}

#[test]
fn the_supervisor_imports_only_lower_layers() {
    check(
        "node/supervisor/src",
        &[&["child", "reload"], &["parent", "sandbox_host"]],
    );
}

#[test]
fn backups_import_only_lower_layers() {
    check(
        "control/backup/src",
        &[
            &["restore", "schedule", "service"],
            &["recovery", "source"],
            &["transfer", "volume_source"],
            &["catalog"],
            &["archive", "location", "selection"],
            &["names", "s3_options", "volume_entries"],
            &["encryption", "files", "s3"],
            &["volume_transfer"],
        ],
    );
}

#[test]
fn the_api_server_imports_only_lower_layers() {
    check(
        "control/apiserver/src",
        &[
            &["server", "fuzz"],
            &["maintenance"],
            &["endpoints", "bootstrap"],
            &["custom", "aggregate", "servers"],
            &["registry"],
            &["admission"],
            &["access", "fairness", "outbound"],
            &["resources", "audit"],
            &["storage", "openapi"],
            &["testing"],
        ],
    );
}

#[test]
fn the_agent_imports_only_lower_layers() {
    check(
        "node/agent/src",
        &[
            &["start"],
            &["handover"],
            &["agent"],
            &[
                "server",
                "checkpoint",
                "pressure",
                "shutdown",
                "hollow",
                "compat",
            ],
            &["manager"],
            &["worker"],
            &["launch", "hooks"],
            &["network", "standby", "events"],
            &["node", "streams", "informers"],
            &["images"],
            &["volumes"],
            &["env"],
            &["configs"],
            &["heartbeat", "allocations"],
            &["config", "addresses", "clock", "succession"],
            &["eviction", "metrics", "logs", "capabilities"],
            &[
                "pod",
                "health",
                "status_writer",
                "checkpoint_queue",
                "layout",
            ],
        ],
    );
}

#[test]
fn the_runtime_imports_only_lower_layers() {
    check(
        "node/runtime/src",
        &[
            &["start"],
            &["application"],
            &["listener", "spin", "standalone"],
            &["plan"],
            &["triggers", "config"],
            &["backends", "host", "image"],
            &[
                "capabilities",
                "annotations",
                "deliveries",
                "fencing",
                "first_calls",
                "response",
                "site",
                "error",
            ],
            &["disk"],
        ],
    );
}

#[test]
fn the_database_owner_imports_only_lower_layers() {
    check(
        "node/sqlite/src",
        &[
            &["manager", "fuzz"],
            &["connection", "serve"],
            &["routes"],
            &["owner", "remote"],
            &["retry", "events"],
            &["budget", "config", "metrics"],
        ],
    );
}

#[test]
fn the_pod_network_imports_only_lower_layers() {
    check(
        "node/network/src",
        &[
            &["compat"],
            &["dns", "gateway", "nodeport"],
            &["podnet"],
            &["routing"],
            &["sockets", "tunnel"],
            &["broker"],
            &["delivery", "egress"],
            &["activator", "http_port", "identify", "traffic", "upgrades"],
            &["name_server", "outside", "server", "stream_client"],
            &["table", "extensions"],
            &["standby", "remote", "event"],
            &["handler", "socket_table", "topology"],
            &["host", "listeners", "migration"],
            &["netpolicy", "policy"],
            &["framing", "ipam", "message", "protocol"],
            &[
                "body", "caller", "cidr", "error", "hostname", "relay", "workload",
            ],
        ],
    );
}

#[test]
fn the_event_link_imports_only_lower_layers() {
    check(
        "node/event-delivery/src",
        &[
            &["serve"],
            &["deliver", "ingress"],
            &["links"],
            &["budget", "node"],
        ],
    );
}
