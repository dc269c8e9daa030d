//! The host interfaces that components can import.
//!
//! [`TABLE`] is the only list of them. The sandbox links each row and admits an image by it, `euston image inspect`
//! describes a guest with it, and the agent decides by it which backends a container gets.
//! [`policy`] groups the rows into the capabilities that a namespace can allow. [`Export`] names the guests' entry points.

mod export;
pub mod policy;
pub mod spin1;
mod table;

pub use export::Export;
pub use table::{TABLE, capability};

/// The release candidate of WASI 0.3 that has the same signatures as the release. Spin 4.0 targets it.
pub const WASI_P3_CANDIDATE: &str = "0.3.0-rc-2026-03-15";

/// The release candidates of WASI 0.2 that Spin runs. Its second SDK and `spin-fileserver` target the first.
pub const WASI_P2_CANDIDATES: [&str; 2] = ["0.2.0-rc-2023-10-18", "0.2.0-rc-2023-11-10"];

/// Marks the imports that a component dependency does not inherit from its parent. They link, and deny every call.
pub const DENIED_PREFIX: &str = "denied-";

/// The sandbox module that implements an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Provider {
    /// The parts of WASI that wasmtime implements: streams, stdio, clocks, random numbers, files and HTTP. Also Spin 1's HTTP client, over the last, and the interfaces of the namespace `euston`.
    Wasi,
    /// `wasi:sockets` on the pod network.
    Sockets,
    /// TLS clients.
    Tls,
    /// `wasi:config`.
    Config,
    /// `wasmcloud:secrets`.
    Secrets,
    /// Spin's language models.
    Llm,
    /// Spin's variables.
    Variables,
    /// `wasi:logging`.
    Logging,
    /// Key-value buckets.
    KeyValue,
    /// Objects on a volume.
    Blobstore,
    /// SQLite on a volume.
    Sqlite,
    /// Outbound PostgreSQL.
    Postgres,
    /// Outbound MySQL.
    Mysql,
    /// Outbound Redis.
    Redis,
    /// Outbound MQTT.
    Mqtt,
    /// `wasmcloud:messaging`.
    Messaging,
    /// None. Some SDKs import the interface whether or not the program uses it, so it links, and calls fail.
    Unsupported,
}

/// What an interface needs from outside the sandbox. It decides whether a guest can go on serving without its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Only what the container had when it started.
    Sandbox,
    /// The pod's network identity.
    Network,
    /// The pod's configuration, credentials or state.
    Pod,
}

/// A row of [`TABLE`]: interfaces that have their versions and their purpose in common.
#[derive(Debug)]
pub struct Interface {
    /// `namespace:package/interface`.
    pub names: &'static [&'static str],
    /// Exact versions, ranges such as `0.2.x`, or the empty string for an import without a version.
    pub versions: &'static [&'static str],
    /// Its implementation.
    pub provider: Provider,
    /// What it needs.
    pub scope: Scope,
    /// Completes the sentence "it can ..."; `None` if the interface allows nothing by itself.
    pub capability: Option<&'static str>,
    /// The name under which a Spin component dependency inherits it; `None` if every dependency has it.
    pub inherited_as: Option<&'static str>,
}

/// Splits an import into its name and its version, which may be empty.
pub fn split(import: &str) -> (&str, &str) {
    import.split_once('@').unwrap_or((import, ""))
}

/// The row that provides an import at its version.
pub fn find(import: &str) -> Option<&'static Interface> {
    let (_, version) = split(import);
    any_version(import).find(|row| row.versions.iter().any(|range| contains(range, version)))
}

/// The rows that have an import's name, whatever its version. A core module's import is written as `module.function`.
pub fn any_version(import: &str) -> impl Iterator<Item = &'static Interface> {
    let (name, _) = split(import);
    let name = name.split_once('.').map_or(name, |(module, function)| {
        spin1::import(module, function).map_or(module, |(interface, _)| interface)
    });
    TABLE.iter().filter(move |row| row.names.contains(&name))
}

/// Whether `provider` implements one of the imports.
pub fn uses(imports: &[String], provider: Provider) -> bool {
    // Called several times for each container that starts, so only the provider's rows are searched.
    let mut rows = TABLE.iter().filter(|row| row.provider == provider);
    rows.any(|row| {
        imports.iter().any(|import| {
            let (name, version) = split(import);
            row.names.contains(&name) && row.versions.iter().any(|range| contains(range, version))
        })
    })
}

fn contains(range: &str, version: &str) -> bool {
    match range.strip_suffix('x') {
        Some(start) => version
            .strip_prefix(start)
            .is_some_and(|rest| rest.split('.').all(|part| part.parse::<u32>().is_ok())),
        None => range == version,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_match_by_range_and_drafts_exactly() {
        for (import, expect) in [
            ("wasi:cli/environment@0.2.0", true),
            ("wasi:cli/environment@0.2.99", true),
            ("wasi:cli/environment@0.2.0-rc-2023-11-10", true),
            ("wasi:cli/environment@0.2.0-rc-2023-12-05", false),
            ("wasi:cli/environment@0.3.0", true),
            ("wasi:cli/environment@0.3.0-rc-2026-03-15", true),
            ("wasi:cli/environment@0.3.0-rc-2026-01-06", false),
            ("wasi:http/client@0.3.2", true),
            ("wasi:http/client@0.2.0", false),
            ("wasi:io/poll@0.3.0", false),
            ("wasi:config/store@0.2.0-rc.1", true),
            ("wasi:config/store@0.2.0-rc.9", false),
            ("wasi:logging/logging", true),
            ("spin:postgres/postgres@4.1.0", true),
            ("spin:postgres/postgres@40.1.0", false),
            ("fermyon:spin/key-value", true),
            ("fermyon:spin/variables", false),
            ("key-value", false),
            ("wasi:cli/environment", false),
            ("wasi:cli/environment@", false),
            ("acme:db/query@0.2.0", false),
            ("environment@0.2.0", false),
        ] {
            assert_eq!(find(import).is_some(), expect, "{import}");
        }
    }

    #[test]
    fn the_manual_lists_every_package_and_version() {
        let manual = include_str!("../../../../docs/reference/interfaces.md");
        for row in TABLE {
            for name in row.names {
                let (package, _) = name.split_once('/').unwrap();
                let lists = |line: &str| {
                    line.contains(package)
                        && row.versions.iter().all(|version| line.contains(version))
                };
                assert!(manual.lines().any(lists), "{name} {:?}", row.versions);
            }
        }
    }
}
