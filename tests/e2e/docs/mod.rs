//! The manual's examples work as written.

mod steps;
mod terminal;

use std::path::PathBuf;

pub use euston_checks::markdown;
pub use euston_checks::repository::read;
pub use terminal::Terminal;

/// The directory of the binary under test, or of the one that `EUSTON` names.
fn bin() -> PathBuf {
    let binary = std::env::var_os("EUSTON").map_or_else(crate::cluster::binary, PathBuf::from);
    binary.parent().unwrap().to_owned()
}

macro_rules! pages {
    ($($name:ident: $page:literal,)*) => {$(
        #[test]
        fn $name() {
            Terminal::in_clone(&bin()).follow($page);
        }
    )*};
}

pages! {
    apps: "guides/apps",
    commands: "guides/commands",
    dashboard: "guides/dashboard",
    data: "guides/data",
    databases: "guides/databases",
    deploy: "guides/deploy",
    docker: "guides/docker",
    events: "guides/events",
    gateway: "guides/gateway",
    go: "guides/go",
    https: "guides/https",
    images: "guides/images",
    ingress_nginx: "guides/ingress-nginx",
    keyvalue: "guides/keyvalue",
    knative: "guides/knative",
    languages: "guides/languages",
    migrations: "guides/migrations",
    network: "guides/network",
    operators: "guides/operators",
    protect: "guides/protect",
    python: "guides/python",
    python_native: "guides/python-native",
    quick_start: "guides/quick-start",
    rust: "guides/rust",
    scale_to_zero: "guides/scale-to-zero",
    scheduling: "guides/scheduling",
    spin: "guides/spin",
    spinkube: "guides/spinkube",
    static_sites: "guides/static",
    tokio_service: "guides/tokio",
    typescript: "guides/typescript",
    undo: "guides/undo",
    volumes: "guides/volumes",
    workers: "guides/workers",
    workloads: "guides/workloads",
    kubectl: "guides/kubectl",
    ci: "guides/ci",
    servers: "operations/servers",
    encryption: "operations/encryption",
    pod_policies: "operations/pod-policies",
    monitoring: "operations/monitoring",
    fairness: "operations/fairness",
    certificates: "operations/certificates",
    members: "operations/members",
}

#[test]
fn django() {
    if let Some(terminal) = Terminal::in_project(&bin(), "python", "django") {
        terminal.follow("guides/django");
    }
}

#[test]
fn express() {
    if let Some(terminal) = Terminal::in_project(&bin(), "typescript", "express") {
        terminal.follow("guides/express");
    }
}
