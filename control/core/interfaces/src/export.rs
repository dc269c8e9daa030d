//! The exports through which the host invokes a guest.

use crate::{WASI_P2_CANDIDATES, WASI_P3_CANDIDATE, split};

/// An entry point of a component, in any of its supported versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Export {
    /// Its name in messages.
    pub name: &'static str,
    /// The interfaces or functions that provide it, each with its versions as in [`Interface::versions`](crate::Interface::versions).
    interfaces: &'static [(&'static str, &'static [&'static str])],
}

impl Export {
    /// An HTTP handler.
    pub const HTTP: Self = Self {
        name: "wasi:http",
        interfaces: &[
            ("wasi:http/incoming-handler", &["0.2.x"]),
            ("wasi:http/incoming-handler", &WASI_P2_CANDIDATES),
            ("fermyon:spin/inbound-http", &[""]),
            ("wasi:http/handler", &["0.3.x", WASI_P3_CANDIDATE]),
        ],
    };
    /// A command, which may also be a core module.
    pub const COMMAND: Self = Self {
        name: "wasi:cli/run",
        interfaces: &[
            ("wasi:cli/run", &["0.2.x", "0.3.x", WASI_P3_CANDIDATE]),
            ("wasi:cli/run", &WASI_P2_CANDIDATES),
            ("_start", &[""]),
        ],
    };
    /// A handler of Redis messages.
    pub const REDIS: Self = Self {
        name: "inbound-redis",
        interfaces: &[
            ("fermyon:spin/inbound-redis", &[""]),
            ("spin:redis/inbound-redis", &["3.x"]),
        ],
    };
    /// A handler of cron events.
    pub const CRON: Self = Self {
        name: "handle-cron-event",
        interfaces: &[("handle-cron-event", &[""])],
    };
    /// A handler of MQTT messages.
    pub const MQTT: Self = Self {
        name: "handle-message",
        interfaces: &[("handle-message", &[""])],
    };
    /// A handler of `wasmcloud:messaging`.
    pub const MESSAGING: Self = Self {
        name: "wasmcloud:messaging/handler",
        interfaces: &[("wasmcloud:messaging/handler", &["0.2.x", "0.3.x"])],
    };

    /// Whether a component with these exports has the entry point.
    pub fn is_in(self, exports: &[String]) -> bool {
        exports.iter().any(|export| {
            let (name, version) = split(export);
            self.interfaces.iter().any(|(interface, ranges)| {
                *interface == name && ranges.iter().any(|range| crate::contains(range, version))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_counts_only_in_a_supported_version() {
        for (export, name, expected) in [
            (Export::HTTP, "wasi:http/incoming-handler@0.2.6", true),
            (Export::HTTP, "wasi:http/handler@0.3.0-rc-2026-03-15", true),
            (Export::HTTP, "wasi:http/handler@0.2.0", false),
            (
                Export::HTTP,
                "wasi:http/incoming-handler@0.2.0-rc-2023-12-05",
                false,
            ),
            (Export::HTTP, "fermyon:spin/inbound-http", true),
            (Export::COMMAND, "wasi:cli/run@0.2.0-rc-2023-10-18", true),
            (Export::COMMAND, "wasi:cli/run@0.3.0", true),
            (Export::COMMAND, "wasi:cli/run", false),
            (Export::REDIS, "fermyon:spin/inbound-redis", true),
            (Export::REDIS, "spin:redis/inbound-redis@3.0.0", true),
            (Export::REDIS, "spin:redis/inbound-redis@4.0.0", false),
            (Export::REDIS, "acme:queue/inbound-redis", false),
            (Export::MESSAGING, "wasmcloud:messaging/handler@0.3.0", true),
            (
                Export::MESSAGING,
                "wasmcloud:messaging/handler@0.1.0",
                false,
            ),
        ] {
            assert_eq!(export.is_in(&[name.to_owned()]), expected, "{name}");
        }
    }
}
