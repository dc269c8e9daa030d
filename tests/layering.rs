//! Checks the architecture's dependency rules against the manifests and sources. ARCHITECTURE.md gives the reasons.
//!
//! A new crate needs a row in [`ALLOWED`], and a new top-level module of a layered crate a place in [`modules`].

#![allow(clippy::unwrap_used)] // a failed unwrap is a failed test

#[path = "layering/imports.rs"]
mod imports;
#[path = "layering/modules.rs"]
mod modules;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

/// A crate, a list of packages, and the reason for the rule. A trailing `*` in a name matches any suffix.
type Rule = (&'static str, &'static [&'static str], &'static str);

/// Each crate, and the workspace crates that it may depend on.
const ALLOWED: &[Rule] = &[
    ("test-support", &[], "the tests of every crate may use it"),
    (
        "euston-interfaces",
        &[],
        "nodes, the registry client and the CLI share this table",
    ),
    ("fuzz-support", &[], "every fuzz target may use it"),
    (
        "raft-store",
        &["euston-platform", "fuzz-support"],
        "the store is a generic key-value store",
    ),
    (
        "raft-store-peer",
        &["raft-store", "fuzz-support"],
        "the peer protocol is independent of Kubernetes",
    ),
    (
        "raft-store-etcd",
        &[
            "euston-platform",
            "raft-store",
            "raft-store-peer",
            "fuzz-support",
        ],
        "the store is usable alone, by clients of etcd",
    ),
    (
        "euston-api",
        &["fuzz-support"],
        "the API vocabulary is the lowest layer",
    ),
    (
        "euston-data",
        &[],
        "servers and nodes share the messages of the data log",
    ),
    (
        "euston-data-log",
        &["euston-data", "raft-store", "raft-store-peer"],
        "the data log gets its authorization and limits through a trait",
    ),
    (
        "euston-events",
        &["fuzz-support"],
        "the dispatcher, the controllers and the nodes share the types of events",
    ),
    (
        "euston-dispatcher",
        &["euston-data", "euston-data-log", "euston-events"],
        "the dispatcher gets its configuration from the controllers, and its links from the caller",
    ),
    (
        "euston-access",
        &["euston-api", "euston-data"],
        "authorization is a pure function of its inputs",
    ),
    (
        "euston-spin",
        &["euston-interfaces", "fuzz-support"],
        "Spin's formats are shared by nodes, controllers and the CLI",
    ),
    (
        "euston-project",
        &[
            "euston-api",
            "euston-knative",
            "euston-spin",
            "fuzz-support",
        ],
        "euston.toml is parsed without a cluster",
    ),
    (
        "euston-knative",
        &["euston-api", "euston-json", "fuzz-support"],
        "Knative's rules are shared by admission and the controllers",
    ),
    (
        "euston-platform",
        &[],
        "the platform layer is the lowest layer",
    ),
    ("euston-trust", &[], "every TLS client may use it"),
    ("euston-retry", &[], "every HTTP client may use it"),
    (
        "euston-tls",
        &["euston-platform", "euston-trust"],
        "TLS is independent of the API and the store",
    ),
    (
        "euston-images",
        &[
            "euston-api",
            "euston-interfaces",
            "euston-retry",
            "euston-trust",
            "euston-spin",
            "fuzz-support",
        ],
        "the registry is useful without the API server",
    ),
    (
        "euston-protobuf",
        &["fuzz-support"],
        "the protobuf codec converts only between JSON and bytes",
    ),
    (
        "euston-streams",
        &["fuzz-support"],
        "the streaming protocols are independent of their users",
    ),
    (
        "euston-custom",
        &["euston-api", "fuzz-support"],
        "custom resource schemas are evaluated without I/O",
    ),
    (
        "euston-fields",
        &[],
        "field management needs only values and a schema",
    ),
    (
        "euston-json",
        &[],
        "every crate that decodes a built-in kind may use it",
    ),
    (
        "euston-types",
        &["euston-fields", "fuzz-support"],
        "decoding and patching need only type information",
    ),
    (
        "euston-model",
        &[
            "euston-access",
            "euston-api",
            "euston-json",
            "euston-fields",
            "euston-protobuf",
            "euston-types",
            "raft-store",
        ],
        "the model is independent of the built-in kinds, and converts the store's errors only with the feature `store`",
    ),
    (
        "euston-kinds",
        &[
            "euston-access",
            "euston-api",
            "euston-json",
            "euston-custom",
            "euston-data",
            "euston-model",
        ],
        "defaults and validation are independent of the store and the network",
    ),
    (
        "euston-apiserver",
        &[
            "euston-retry",
            "fuzz-support",
            "euston-api",
            "euston-json",
            "euston-access",
            "euston-custom",
            "euston-data",
            "euston-fields",
            "euston-interfaces",
            "euston-kinds",
            "euston-knative",
            "euston-model",
            "euston-protobuf",
            "euston-streams",
            "euston-types",
            "euston-tls",
            "euston-images",
            "raft-store",
        ],
        "the API server fronts the store and depends on none of its clients",
    ),
    (
        "euston-client",
        &["euston-api", "euston-json", "euston-tls"],
        "clients reach the control plane only through the API",
    ),
    (
        "euston-acme",
        &["euston-api", "euston-client", "euston-retry", "euston-tls"],
        "the ACME controller is an ordinary API client",
    ),
    (
        "euston-join",
        &["euston-api", "euston-client", "euston-tls"],
        "joining needs certificates and the API; cluster membership is behind a trait",
    ),
    (
        "euston-heartbeat",
        &["euston-api", "euston-platform", "euston-tls"],
        "liveness depends only on timestamps; cluster membership is behind a trait",
    ),
    (
        "euston-controllers",
        &[
            "euston-api",
            "euston-json",
            "euston-access",
            "euston-client",
            "euston-data",
            "euston-events",
            "euston-heartbeat",
            "euston-knative",
            "euston-spin",
        ],
        "controllers are ordinary API clients",
    ),
    (
        "euston-scheduler",
        &["euston-api", "euston-client"],
        "the scheduler is an ordinary API client",
    ),
    (
        "euston-telemetry",
        &["euston-retry", "euston-tls"],
        "the exporters are independent of the API, the sandbox and the pod network",
    ),
    (
        "euston-dashboard",
        &["euston-images", "fuzz-support"],
        "the dashboard is an ordinary API client",
    ),
    (
        "euston-cloud",
        &[
            "euston-api",
            "euston-client",
            "euston-join",
            "euston-scheduler",
            "fuzz-support",
        ],
        "the cloud controllers are ordinary API clients, and plan with the scheduler's filters",
    ),
    (
        "euston-databases",
        &["euston-platform", "euston-trust", "fuzz-support"],
        "database clients get their network and limits through traits",
    ),
    (
        "euston-data-node",
        &[
            "euston-data",
            "euston-databases",
            "euston-platform",
            "fuzz-support",
        ],
        "a database's owner reaches the servers and other nodes through traits",
    ),
    (
        "euston-sandbox",
        &[
            "euston-databases",
            "euston-interfaces",
            "euston-platform",
            "fuzz-support",
        ],
        "the sandbox is independent of Kubernetes and network policy",
    ),
    (
        "euston-volumes",
        &["fuzz-support"],
        "volume archives are independent of Kubernetes and wasmtime",
    ),
    (
        "euston-code",
        &["euston-sandbox", "euston-tls"],
        "servers compile with the engine that nodes run",
    ),
    (
        "euston-network",
        &[
            "euston-trust",
            "euston-api",
            "euston-platform",
            "euston-telemetry",
            "euston-tls",
            "fuzz-support",
        ],
        "the pod network is independent of the sandbox; the runtime connects the two",
    ),
    (
        "euston-events-node",
        &["euston-events", "euston-interfaces", "euston-network"],
        "a node's end of the event link knows no informer and no sandbox",
    ),
    (
        "euston-runtime",
        &[
            "euston-api",
            "euston-client",
            "euston-data",
            "euston-data-node",
            "euston-databases",
            "euston-events",
            "euston-events-node",
            "euston-interfaces",
            "euston-network",
            "euston-sandbox",
            "euston-spin",
            "euston-telemetry",
        ],
        "the runtime runs one container as it is told, and knows no informer, image store or pod lifecycle",
    ),
    (
        "euston-agent",
        &[
            "euston-interfaces",
            "euston-api",
            "euston-json",
            "euston-client",
            "euston-code",
            "euston-data",
            "euston-data-node",
            "euston-events",
            "euston-events-node",
            "euston-volumes",
            "euston-heartbeat",
            "euston-tls",
            "euston-images",
            "euston-streams",
            "euston-sandbox",
            "euston-network",
            "euston-platform",
            "euston-telemetry",
            "euston-runtime",
        ],
        "the agent is an API client, independent of the store and the API server",
    ),
    (
        "euston",
        &["euston-*", "raft-store*", "fuzz-support"],
        "the binary assembles all parts; no crate depends on the tests",
    ),
    (
        "euston-tests",
        &["euston-*", "raft-store*"],
        "the tests use every part through its public interface",
    ),
];

/// A crate, and further workspace crates that it may have as dev-dependencies.
const ALLOWED_IN_TESTS: &[Rule] = &[
    (
        "euston-data-node",
        &["euston-data-log", "raft-store"],
        "its tests use the real data log",
    ),
    (
        "euston-kinds",
        &["euston-tls"],
        "its tests validate real certificates",
    ),
    (
        "euston-join",
        &["euston-apiserver", "euston-images", "raft-store"],
        "its tests join a real cluster",
    ),
];

/// An external package, and the only crates that may depend on it.
const ONLY: &[Rule] = &[
    (
        "wasmtime*",
        &["euston-sandbox"],
        "one crate controls what a guest may do",
    ),
    (
        "raft",
        &["raft-store", "raft-store-peer"],
        "consensus is internal to the store",
    ),
    (
        "raft-engine",
        &["raft-store"],
        "the Raft log is internal to the store",
    ),
    (
        "tonic*",
        &[
            "raft-store-peer",
            "raft-store-etcd",
            "euston-agent",
            "euston-tests",
        ],
        "gRPC is for the store's protocols and for probes; the Kubernetes API does not use it",
    ),
];

const IO_PACKAGES: &[&str] = &["tokio*", "hyper*", "http*", "axum", "tower", "kube*"];

/// A crate, and packages that it must not depend on.
const NEVER: &[Rule] = &[
    (
        "raft-store*",
        &[
            "kube*",
            "k8s-openapi",
            "serde_json",
            "serde-saphyr",
            "json-patch",
        ],
        "the store contains no Kubernetes type and no JSON",
    ),
    ("euston-api", IO_PACKAGES, "the vocabulary does no I/O"),
    (
        "euston-fields",
        &[
            "tokio*",
            "hyper*",
            "http*",
            "axum",
            "tower",
            "kube*",
            "k8s-openapi",
        ],
        "field management is pure and independent of kinds",
    ),
    ("euston-json", IO_PACKAGES, "the decoders do no I/O"),
    ("euston-knative", IO_PACKAGES, "Knative's rules do no I/O"),
    ("euston-model", IO_PACKAGES, "the model does no I/O"),
    ("euston-kinds", IO_PACKAGES, "the built-in kinds do no I/O"),
    (
        "euston-spin",
        &["tokio*", "kube*", "k8s-openapi"],
        "Spin's formats need no runtime and no Kubernetes type",
    ),
    (
        "euston-sandbox",
        &["kube*", "k8s-openapi", "schemars"],
        "the sandbox contains no Kubernetes type",
    ),
    (
        "euston-controllers",
        &["hyper*", "axum"],
        "controllers connect only to the API, through kube::Client",
    ),
    (
        "euston-scheduler",
        &["hyper*", "axum", "http*"],
        "the scheduler connects only to the API, through kube::Client",
    ),
];

/// Rules within a crate: a folder, a text, the only files and subfolders that may contain it, and the reason.
const WITHIN: &[(&str, &str, &[&str], &str)] = &[
    (
        "control/apiserver/src",
        "raft_store::",
        &["storage", "server.rs"],
        "all reads and writes go through storage; server.rs only passes the handle on",
    ),
    (
        "control/apiserver/src/endpoints",
        "euston_kinds::",
        &["usage", "subresources", "workload_logs"],
        "verbs, codecs and discovery are generic over kinds",
    ),
    (
        "node/agent/src",
        "ContainerSpec",
        &[],
        "only the runtime configures sandboxes, so that it alone grants their backends",
    ),
    (
        "cli/src",
        "raft_store::",
        &[
            "backup/restore.rs",
            "backup/source.rs",
            "backup/transfer.rs",
            "certificate/missing.rs",
            "certificate/service.rs",
            "cloud.rs",
            "dev/boot.rs",
            "encryption/discard.rs",
            "encryption/service.rs",
            "logging.rs",
            "plane",
            "server",
            "store",
            "snapshot.rs",
        ],
        "only commands that run a store member or read its files use the store; the others are API clients",
    ),
];

/// The only crate whose product code may contain [`LINUX_ONLY`]. It provides portable fallbacks.
const PLATFORM: &str = "euston-platform";

/// Calls and path literals that work only on Linux.
const LINUX_ONLY: &[&str] = &[
    "\"/proc/self",
    "\"/proc/stat",
    "\"/proc/sys",
    "\"/proc/meminfo",
    "\"/sys/",
    "Boottime",
    "transparent_huge_pages",
    "rustix::thread",
    "fallocate",
];

/// A crate, and dependencies that it needs although its sources do not mention them.
const UNNAMED: &[Rule] = &[
    (
        "euston-images",
        &["k8s-openapi"],
        "selects the API version that kube is built for",
    ),
    (
        "raft-store-*",
        &["prost", "tonic-prost"],
        "used by the code that build.rs generates from .proto files",
    ),
];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_root: PathBuf,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    rename: Option<String>,
    /// Set for the workspace's own crates.
    path: Option<PathBuf>,
    /// `dev`, `build`, or `None` for a normal dependency.
    kind: Option<String>,
}

fn metadata() -> Metadata {
    let out = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--locked"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(
        out.status.success(),
        "cargo metadata: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    serde_json::from_slice(&out.stdout).unwrap()
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    }
}

fn any(patterns: &[&str], name: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, name))
}

/// The rules that a dependency of `from` on `to` violates.
fn violations(from: &str, to: &str, own: bool, dev: bool) -> Vec<String> {
    let mut violations = Vec::new();
    let mut report = |rule: String, why: &str| {
        violations.push(format!("{from} depends on {to}, but {rule}: {why}"));
    };
    let for_tests = |(name, may, _): &Rule| *name == from && any(may, to);
    if own && to != "test-support" && !(dev && ALLOWED_IN_TESTS.iter().any(for_tests)) {
        match ALLOWED.iter().find(|(name, ..)| *name == from) {
            Some((_, may, why)) if !any(may, to) || to == "euston-tests" => {
                report(format!("within the workspace it may use only {may:?}"), why);
            }
            Some(_) => {}
            None => report(
                "it has no row in ALLOWED".to_owned(),
                "list its allowed dependencies there",
            ),
        }
    }
    for (pattern, may, why) in ONLY {
        if matches(pattern, to) && !may.contains(&from) {
            report(format!("only {may:?} may"), why);
        }
    }
    for (crates, never, why) in NEVER {
        if matches(crates, from) && any(never, to) {
            report(format!("it must not use {never:?}"), why);
        }
    }
    violations
}

/// Every Rust file of one crate below a folder, with its text.
fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            // A nested crate is checked separately.
            if path.is_dir() && !path.join("Cargo.toml").exists() {
                folders.push(path);
            } else if path.extension().is_some_and(|e| e == "rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                found.push((path, text));
            }
        }
    }
    found
}

fn without_comments(text: &str) -> String {
    let lines = text.lines().map(|line| line.split("//").next().unwrap());
    lines.collect::<Vec<_>>().join("\n")
}

/// Whether a file, given relative to `src`, holds only tests or their helpers.
fn is_test_file(file: &Path) -> bool {
    file.with_extension("").iter().any(|part| {
        let part = part.to_str().unwrap();
        part == "tests" || part == "testing" || part.ends_with("_tests")
    })
}

/// Removes the top-level `#[cfg(test)]` modules of a formatted file.
fn without_test_modules(text: &str) -> String {
    let mut kept = Vec::new();
    let mut lines = text.lines().peekable();
    let opens_module = |line: &&str| line.starts_with("mod ") && line.ends_with('{');
    while let Some(line) = lines.next() {
        if line == "#[cfg(test)]" && lines.peek().is_some_and(opens_module) {
            lines.find(|line| *line == "}");
        } else {
            kept.push(line);
        }
    }
    kept.join("\n")
}

/// Whether `code` contains `name` as a whole word.
fn names(code: &str, name: &str) -> bool {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(name)
        .any(|(at, _)| !code[..at].ends_with(word) && !code[at + name.len()..].starts_with(word))
}

#[test]
fn every_dependency_is_allowed() {
    let metadata = metadata();
    let mut wrong = Vec::new();
    for package in &metadata.packages {
        if !ALLOWED.iter().any(|(name, ..)| *name == package.name) {
            wrong.push(format!("{} has no row in ALLOWED", package.name));
        }
        for dependency in &package.dependencies {
            let own = dependency.path.is_some();
            let dev = dependency.kind.as_deref() == Some("dev");
            wrong.extend(violations(&package.name, &dependency.name, own, dev));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn restricted_names_appear_only_in_the_allowed_files() {
    let root = metadata().workspace_root;
    let mut wrong = Vec::new();
    for (folder, text, may, why) in WITHIN {
        let folder_path = root.join(folder);
        for (path, code) in sources(&folder_path) {
            let file = path.strip_prefix(&folder_path).unwrap();
            if without_comments(&code).contains(text) && !may.iter().any(|m| file.starts_with(m)) {
                let file = file.display();
                wrong.push(format!(
                    "{folder}/{file} uses {text}, but only {may:?} may: {why}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn only_the_platform_crate_uses_linux_only_interfaces() {
    let mut wrong = Vec::new();
    let metadata = metadata();
    let tests = metadata.workspace_root.join("tests");
    for package in &metadata.packages {
        if package.name == PLATFORM || package.manifest_path.starts_with(&tests) {
            continue;
        }
        let folder = package.manifest_path.with_file_name("src");
        for (path, text) in sources(&folder) {
            if is_test_file(path.strip_prefix(&folder).unwrap()) {
                continue;
            }
            let code = without_comments(&without_test_modules(&text));
            for found in LINUX_ONLY.iter().filter(|text| code.contains(**text)) {
                wrong.push(format!(
                    "{} uses {found}; move that to {PLATFORM}",
                    path.display()
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_dependency_is_used() {
    let mut wrong = Vec::new();
    for package in metadata().packages {
        let folder = package.manifest_path.parent().unwrap();
        let sources: Vec<String> = sources(folder)
            .iter()
            .map(|(_, text)| without_comments(text))
            .collect();
        for dependency in &package.dependencies {
            let name = dependency.rename.as_ref().unwrap_or(&dependency.name);
            let in_code = name.replace('-', "_");
            let kept = UNNAMED
                .iter()
                .any(|(crates, unnamed, _)| matches(crates, &package.name) && any(unnamed, name));
            if !kept && !sources.iter().any(|code| names(code, &in_code)) {
                wrong.push(format!("{}: {name} is unused", package.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_forbidden_dependency_is_reported_with_its_rule() {
    let cases: &[(&str, &str, bool, &[&str])] = &[
        ("euston-apiserver", "raft-store", true, &[]),
        ("euston", "raft-store-peer", true, &[]),
        ("euston-tests", "raft-store-etcd", true, &[]),
        ("euston-sandbox", "wasmtime-wasi", false, &[]),
        ("euston-agent", "raft-store", true, &["it may use only"]),
        (
            "euston-controllers",
            "euston-apiserver",
            true,
            &["ordinary API clients"],
        ),
        (
            "euston-apiserver",
            "raft-store-peer",
            true,
            &["it may use only"],
        ),
        ("euston-client", "euston-tests", true, &["it may use only"]),
        ("euston", "euston-tests", true, &["it may use only"]),
        (
            "euston-agent",
            "wasmtime",
            false,
            &["only [\"euston-sandbox\"] may"],
        ),
        ("raft-store", "serde_json", false, &["no JSON"]),
        ("raft-store-etcd", "kube", false, &["no Kubernetes type"]),
        ("euston-api", "tokio-util", false, &["no I/O"]),
        ("euston-model", "axum", false, &["no I/O"]),
        ("euston-kinds", "tokio", false, &["no I/O"]),
        ("euston-kinds", "euston-tls", true, &["it may use only"]),
        ("euston-kinds", "raft-store", true, &["it may use only"]),
        ("euston-scheduler", "raft", false, &["consensus"]),
        ("newcomer", "euston-api", true, &["no row in ALLOWED"]),
    ];
    for (from, to, own, wanted) in cases {
        let reported = violations(from, to, *own, false);
        assert_eq!(reported.len(), wanted.len(), "{from} -> {to}: {reported:?}");
        for (reported, wanted) in reported.iter().zip(*wanted) {
            assert!(
                reported.starts_with(&format!("{from} depends on {to}"))
                    && reported.contains(wanted),
                "{reported}"
            );
        }
    }
    // A rule for a removed or misspelt crate would never fail.
    let packages: BTreeMap<_, _> = metadata()
        .packages
        .into_iter()
        .map(|p| (p.name.clone(), p))
        .collect();
    for (name, ..) in ALLOWED {
        assert!(packages.contains_key(*name), "there is no crate {name}");
    }
}
