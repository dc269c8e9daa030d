//! Describes a program's world and capabilities, based on its imports and exports.
//!
//! Names are those of WASI 0.1 (<https://github.com/WebAssembly/WASI/tree/wasi-0.1>), 0.2 and 0.3
//! (<https://github.com/WebAssembly/WASI/tree/main/proposals>).

use crate::{Contents, Kind};
use euston_interfaces::capability::{CLOCKS, ENVIRONMENT, FILES, LOG, RANDOM, STDIN, TCP};

/// Prefixes of the functions of WASI 0.1, and what they allow. The first match counts; an empty text means nothing.
const P1_CAPABILITIES: &[(&str, &str)] = &[
    ("args_", ENVIRONMENT),
    ("environ_", ENVIRONMENT),
    ("clock_", CLOCKS),
    ("poll_", CLOCKS),
    ("random_", RANDOM),
    ("path_", FILES),
    ("fd_readdir", FILES),
    ("fd_read", STDIN),
    ("fd_write", LOG),
    ("fd_", ""),
    ("sock_", TCP),
    ("proc_", ""),
    ("sched_", ""),
];

const WASI_P1: &str = "wasi_snapshot_preview1.";

/// A program's capabilities and unsupported imports.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct ImageRequirements {
    /// Ends of the sentence "it can ...". Many toolchains import more than the program uses.
    pub capabilities: Vec<&'static str>,
    /// Imports that the host has at no version.
    pub others: Vec<String>,
}

impl ImageRequirements {
    /// Reads them from a program's imports.
    pub fn of(contents: &Contents) -> Self {
        let mut needs = Self::default();
        for import in &contents.imports {
            match capability(import) {
                Some(words) => {
                    if !words.is_empty() && !needs.capabilities.contains(&words) {
                        needs.capabilities.push(words);
                    }
                }
                None => needs.others.push(import.clone()),
            }
        }
        needs
    }
}

/// What an import allows, which may be nothing; `None` if the host does not know it.
fn capability(import: &str) -> Option<&'static str> {
    if let Some(function) = import.strip_prefix(WASI_P1) {
        let mut known = P1_CAPABILITIES.iter();
        return known
            .find(|(start, _)| function.starts_with(start))
            .map(|(_, words)| *words);
    }
    if import.starts_with(euston_interfaces::DENIED_PREFIX) {
        return Some("");
    }
    // A module that is turned into a component imports `interface@version.function`.
    let row = euston_interfaces::any_version(import).next()?;
    Some(row.capability.unwrap_or_default())
}

/// The world that a program is made for, as far as its exports show it: what it is run as.
pub fn world(contents: &Contents) -> Option<String> {
    const WORLDS: [(&str, &str); 4] = [
        ("wasi:http/incoming-handler", "wasi:http/proxy"),
        ("wasi:http/handler", "wasi:http/service"),
        ("wasi:cli/run", "wasi:cli/command"),
        // Its version 0.2 defines no world.
        ("wasmcloud:messaging/handler", "wasmcloud:messaging/handler"),
    ];
    let exports = &contents.exports;
    let world = WORLDS.iter().find_map(|(interface, world)| {
        let version = exports.iter().find_map(|e| e.strip_prefix(interface))?;
        let version = version.strip_prefix('@')?;
        // A module exports `interface@version#function`.
        let version = version.split('#').next()?;
        Some(format!("{world}@{version}"))
    });
    let is_spin_1 = |export: &String| {
        let export = euston_interfaces::spin1::handler(export).unwrap_or(export);
        export.starts_with("fermyon:spin/inbound-http")
    };
    let world = world.or_else(|| {
        exports
            .iter()
            .any(is_spin_1)
            .then(|| "fermyon:spin/http-trigger".to_owned())
    });
    let command = contents.kind == Kind::Module && exports.iter().any(|export| export == "_start");
    world.or_else(|| command.then(|| "wasi_snapshot_preview1 command".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(kind: Kind, imports: &[&str], exports: &[&str]) -> Contents {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        Contents {
            kind,
            imports: owned(imports),
            exports: owned(exports),
        }
    }

    #[test]
    fn imports_are_put_into_words_once_each() {
        for (kind, imports, capabilities, others) in [
            (
                Kind::Component,
                &[
                    "wasi:http/types@0.2.3",
                    "wasi:http/outgoing-handler@0.2.3",
                    "wasi:cli/stdout@0.2.3",
                    "wasi:cli/stderr@0.2.3",
                    "acme:bakery/oven@1.0.0",
                ][..],
                &["send HTTP requests", LOG][..],
                &["acme:bakery/oven@1.0.0"][..],
            ),
            (
                Kind::Module,
                &[
                    "wasi_snapshot_preview1.fd_write",
                    "wasi_snapshot_preview1.path_open",
                    "wasi_snapshot_preview1.proc_exit",
                    "env.memory",
                ],
                &[LOG, FILES],
                &["env.memory"],
            ),
            (Kind::Component, &["clock_"], &[], &["clock_"]),
            (Kind::Module, &[], &[], &[]),
        ] {
            let needs = ImageRequirements::of(&contents(kind, imports, &[]));
            assert_eq!(needs.capabilities, capabilities);
            assert_eq!(needs.others, others);
        }
    }

    #[test]
    fn the_world_shows_in_the_exports() {
        for (kind, exports, expect) in [
            (
                Kind::Component,
                &["wasi:cli/run@0.2.0", "wasi:http/incoming-handler@0.2.3"][..],
                Some("wasi:http/proxy@0.2.3"),
            ),
            (
                Kind::Component,
                &["wasi:http/handler@0.3.0"],
                Some("wasi:http/service@0.3.0"),
            ),
            (
                Kind::Component,
                &["wasi:cli/run@0.2.6"],
                Some("wasi:cli/command@0.2.6"),
            ),
            (Kind::Component, &["acme:a/b@1.0.0"], None),
            (
                Kind::Module,
                &["memory", "_start"],
                Some("wasi_snapshot_preview1 command"),
            ),
            (Kind::Module, &["_initialize"], None),
        ] {
            assert_eq!(world(&contents(kind, &[], exports)).as_deref(), expect);
        }
    }
}
