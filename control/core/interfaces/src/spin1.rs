//! The names that core modules for Spin 1 use for the unversioned `fermyon:spin` interfaces. The signatures are the same.

/// Each module that such a guest imports from, with its interface.
const MODULES: &[(&str, &str)] = &[
    ("key-value", "fermyon:spin/key-value"),
    ("llm", "fermyon:spin/llm"),
    ("outbound-mysql", "fermyon:spin/mysql"),
    ("outbound-pg", "fermyon:spin/postgres"),
    ("outbound-redis", "fermyon:spin/redis"),
    ("spin-config", "fermyon:spin/config"),
    ("sqlite", "fermyon:spin/sqlite"),
    ("wasi-outbound-http", "fermyon:spin/http"),
];

/// Each function that it may export, with the name that WIT bindings give it.
const HANDLERS: &[(&str, &str)] = &[
    (
        "handle-http-request",
        "fermyon:spin/inbound-http#handle-request",
    ),
    (
        "handle-redis-message",
        "fermyon:spin/inbound-redis#handle-message",
    ),
];

/// The interface and function that a core module's import stands for.
pub fn import<'a>(module: &str, function: &'a str) -> Option<(&'static str, &'a str)> {
    let (_, interface) = MODULES.iter().find(|(name, _)| *name == module)?;
    match (module, function) {
        ("wasi-outbound-http", "request") => Some((interface, "send-request")),
        _ => Some((interface, function)),
    }
}

/// The name that WIT bindings give a core module's export, if that is a handler.
pub fn handler(export: &str) -> Option<&'static str> {
    let found = HANDLERS.iter().find(|(name, _)| *name == export);
    found.map(|(_, name)| *name)
}
