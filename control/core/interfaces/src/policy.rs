//! The capability policy of a namespace, and the capability that each import needs. See docs/operations/pod-policies.md.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{BitAnd, BitOr, BitOrAssign, Sub};

use crate::{Interface, Provider, Scope, any_version};

/// The Namespace annotation that lists the allowed capabilities, separated by commas.
pub const ALLOWED_ANNOTATION: &str = "euston.dev/capabilities";
/// The Namespace annotation that selects the [`Mode`].
pub const MODE_ANNOTATION: &str = "euston.dev/capabilities-mode";
/// The Namespace whose [`DEFAULT_ANNOTATIONS`] apply to all that have no policy of their own.
pub const DEFAULTS_NAMESPACE: &str = "kube-system";
/// They have the values of [`ALLOWED_ANNOTATION`] and [`MODE_ANNOTATION`].
pub const DEFAULT_ANNOTATIONS: [&str; 2] = [
    "euston.dev/default-capabilities",
    "euston.dev/default-capabilities-mode",
];

/// The name of each bit of [`Capabilities`], lowest first.
const NAMES: [&str; 6] = [
    "sockets",
    "outgoing-http",
    "key-value",
    "databases",
    "files",
    "events",
];
const MODES: [(&str, Mode); 3] = [
    ("enforce", Mode::Enforce),
    ("deny-calls", Mode::DenyCalls),
    ("warn", Mode::Warn),
];

/// A set of capabilities. It is displayed as a list of names.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Capabilities(u8);

impl Capabilities {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// TCP, UDP and name lookups.
    pub const SOCKETS: Self = Self(1);
    /// HTTP requests that leave the container.
    pub const OUTGOING_HTTP: Self = Self(1 << 1);
    /// Key-value stores.
    pub const KEY_VALUE: Self = Self(1 << 2);
    /// SQLite, PostgreSQL, MySQL, Redis and MQTT.
    pub const DATABASES: Self = Self(1 << 3);
    /// The container's directories, and the blob store.
    pub const FILES: Self = Self(1 << 4);
    /// Events for Brokers and from them, and `wasmcloud:messaging`.
    pub const EVENTS: Self = Self(1 << 5);
    /// Every capability.
    pub const ALL: Self = Self((1 << NAMES.len()) - 1);

    /// What a guest with these imports can use. The imports of a core module are written as `module.function`.
    pub fn of_imports<'a>(imports: impl IntoIterator<Item = &'a String>) -> Self {
        let each = imports.into_iter().map(|import| {
            match import.strip_prefix("wasi_snapshot_preview1.") {
                Some(name) if name.starts_with("path_") || name == "fd_readdir" => Self::FILES,
                Some(_) => Self::NONE,
                None => any_version(import).next().map_or(Self::NONE, Self::of_row),
            }
        });
        each.fold(Self::NONE, BitOr::bitor)
    }

    fn of_row(row: &Interface) -> Self {
        if row.capability.is_none() {
            return Self::NONE;
        }
        match row.provider {
            Provider::Sockets => Self::SOCKETS,
            Provider::Wasi if row.scope == Scope::Network => Self::OUTGOING_HTTP,
            // Every file descriptor derives from a preopened directory.
            Provider::Wasi if row.names.contains(&"wasi:filesystem/preopens") => Self::FILES,
            Provider::Llm => Self::OUTGOING_HTTP,
            Provider::Blobstore => Self::FILES,
            Provider::KeyValue => Self::KEY_VALUE,
            Provider::Messaging => Self::EVENTS,
            Provider::Sqlite
            | Provider::Postgres
            | Provider::Mysql
            | Provider::Redis
            | Provider::Mqtt => Self::DATABASES,
            // TLS only wraps streams that another interface provides.
            Provider::Wasi
            | Provider::Tls
            | Provider::Config
            | Provider::Secrets
            | Provider::Variables
            | Provider::Logging
            | Provider::Unsupported => Self::NONE,
        }
    }

    /// Whether the set has no member.
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    /// Whether the set has every member of `other`.
    pub fn contains(self, other: Self) -> bool {
        self & other == other
    }

    /// The members, as a policy spells them.
    pub fn names(self) -> Vec<&'static str> {
        let members = (0..NAMES.len()).filter(|bit| self.0 & (1 << bit) != 0);
        members.map(|bit| NAMES[bit]).collect()
    }

    fn parse(list: &str) -> Option<Self> {
        let mut names = list.split(',').map(str::trim).filter(|n| !n.is_empty());
        names.try_fold(Self::NONE, |set, name| {
            let bit = NAMES.iter().position(|known| *known == name)?;
            Some(set | Self(1 << bit))
        })
    }
}

impl BitOr for Capabilities {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for Capabilities {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl BitAnd for Capabilities {
    type Output = Self;
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Capabilities {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl fmt::Display for Capabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().join(", "))
    }
}

impl fmt::Debug for Capabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{self}}}")
    }
}

/// What happens to a guest that imports a capability which is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It does not start.
    Enforce,
    /// It starts, and the calls fail.
    DenyCalls,
    /// It starts unrestricted, with a warning.
    Warn,
}

/// The capability policy of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    allowed: Capabilities,
    mode: Mode,
}

/// An annotation that is not valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidPolicy {
    /// The annotation.
    pub key: &'static str,
    /// The rule that its value breaks.
    pub rule: String,
}

impl Policy {
    /// The policy of a namespace without the annotations.
    pub const UNRESTRICTED: Self = Self::new(Capabilities::ALL, Mode::Enforce);

    /// A policy that allows these capabilities.
    pub const fn new(allowed: Capabilities, mode: Mode) -> Self {
        Self { allowed, mode }
    }

    /// Reads the annotations of a Namespace.
    ///
    /// # Errors
    /// An unknown capability or mode, or a mode without a list.
    pub fn parse(annotations: Option<&BTreeMap<String, String>>) -> Result<Self, InvalidPolicy> {
        Self::parse_keys(annotations, [ALLOWED_ANNOTATION, MODE_ANNOTATION])
    }

    /// Reads the [`DEFAULT_ANNOTATIONS`] of a Namespace.
    ///
    /// # Errors
    /// As [`Policy::parse`].
    pub fn parse_default(
        annotations: Option<&BTreeMap<String, String>>,
    ) -> Result<Self, InvalidPolicy> {
        Self::parse_keys(annotations, DEFAULT_ANNOTATIONS)
    }

    fn parse_keys(
        annotations: Option<&BTreeMap<String, String>>,
        [list_key, mode_key]: [&'static str; 2],
    ) -> Result<Self, InvalidPolicy> {
        let get = |key: &str| annotations.and_then(|all| all.get(key));
        let invalid = |key, rule| InvalidPolicy { key, rule };
        let (list, mode) = match (get(list_key), get(mode_key)) {
            (None, None) => return Ok(Self::UNRESTRICTED),
            (None, Some(_)) => {
                let rule = format!("requires the annotation {list_key}");
                return Err(invalid(mode_key, rule));
            }
            (Some(list), mode) => (list, mode.map_or(MODES[0].0, String::as_str)),
        };
        let allowed = Capabilities::parse(list).ok_or_else(|| {
            let all = Capabilities::ALL;
            let rule = format!("must be empty or a comma-separated list of {all}");
            invalid(list_key, rule)
        })?;
        let (_, mode) = MODES
            .iter()
            .find(|(name, _)| *name == mode)
            .ok_or_else(|| {
                let names = MODES.map(|(name, _)| name).join(", ");
                invalid(mode_key, format!("must be one of {names}"))
            })?;
        Ok(Self::new(allowed, *mode))
    }

    /// The policy in force. Invalid annotations, which an older server may have stored, allow nothing.
    pub fn of(annotations: Option<&BTreeMap<String, String>>) -> Self {
        Self::parse(annotations).unwrap_or(Self::new(Capabilities::NONE, Mode::Enforce))
    }

    /// As [`Policy::of`]; `None` without the annotations, where [`Policy::cluster_default`] applies.
    pub fn own(annotations: Option<&BTreeMap<String, String>>) -> Option<Self> {
        let keys = [ALLOWED_ANNOTATION, MODE_ANNOTATION];
        let is_set = annotations.is_some_and(|all| keys.iter().any(|key| all.contains_key(*key)));
        is_set.then(|| Self::of(annotations))
    }

    /// The default in force, from the annotations of [`DEFAULTS_NAMESPACE`].
    pub fn cluster_default(annotations: Option<&BTreeMap<String, String>>) -> Self {
        Self::parse_default(annotations).unwrap_or(Self::new(Capabilities::NONE, Mode::Enforce))
    }

    /// What happens on a violation.
    pub fn mode(self) -> Mode {
        self.mode
    }

    /// The capabilities that it does not allow.
    pub fn forbidden(self) -> Capabilities {
        Capabilities::ALL - self.allowed
    }

    /// The capabilities whose calls fail.
    pub fn denied(self) -> Capabilities {
        match self.mode {
            Mode::Enforce | Mode::DenyCalls => self.forbidden(),
            Mode::Warn => Capabilities::NONE,
        }
    }

    /// Whether a guest that imports these capabilities may not start.
    pub fn rejects(self, imported: Capabilities) -> bool {
        self.mode == Mode::Enforce && !self.allowed.contains(imported)
    }

    /// Completes the sentence "the image ..."; `None` if the imports are allowed.
    pub fn violation(self, namespace: &str, imported: Capabilities) -> Option<String> {
        let excess = imported - self.allowed;
        (!excess.is_empty()).then(|| {
            format!(
                "needs {excess}, which the capability policy of namespace {namespace:?} does not allow"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(list: Option<&str>, mode: Option<&str>) -> Result<Policy, &'static str> {
        let pairs = [(ALLOWED_ANNOTATION, list), (MODE_ANNOTATION, mode)].into_iter();
        let pairs = pairs.filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())));
        let annotations = pairs.collect();
        let parsed = Policy::parse(Some(&annotations)).map_err(|error| error.key);
        let closed = Policy::new(Capabilities::NONE, Mode::Enforce);
        assert_eq!(Policy::of(Some(&annotations)), parsed.unwrap_or(closed));
        parsed
    }

    #[test]
    fn every_policy_reads_back_and_a_changed_character_never_allows_more() {
        for allowed in (0..=Capabilities::ALL.0).map(Capabilities) {
            let list = allowed.to_string();
            for (name, mode) in MODES {
                let expect = Policy::new(allowed, mode);
                assert_eq!(parse(Some(&list), Some(name)), Ok(expect));
            }
            for at in 0..list.len() {
                for other in ["", ",", " ", "S", "é", "\0"] {
                    let changed = format!("{}{other}{}", &list[..at], &list[at + 1..]);
                    let parsed = parse(Some(&changed), None);
                    assert!(parsed.ok().is_none_or(|policy| policy.allowed == allowed));
                }
            }
        }
        assert_eq!(parse(None, None), Ok(Policy::UNRESTRICTED));
        assert_eq!(parse(Some("files"), None).unwrap().mode, Mode::Enforce);
        assert_eq!(parse(Some("files,http"), None), Err(ALLOWED_ANNOTATION));
        assert_eq!(parse(Some(""), Some("audit")), Err(MODE_ANNOTATION));
        assert_eq!(parse(None, Some("warn")), Err(MODE_ANNOTATION));
    }

    #[test]
    fn imports_map_to_capabilities() {
        for (import, expect) in [
            ("wasi:sockets/tcp-create-socket@0.2.3", "sockets"),
            ("wasi:sockets/types@0.3.0", "sockets"),
            ("wasi:sockets/ip-name-lookup@0.2.0", "sockets"),
            ("wasi:sockets/network@0.2.0", ""),
            ("wasi:http/outgoing-handler@0.2.0", "outgoing-http"),
            ("wasi:http/client@0.3.0-rc-2026-03-15", "outgoing-http"),
            ("wasi:http/types@0.2.0", ""),
            ("wasi:keyvalue/store@0.2.0-draft2", "key-value"),
            (
                "fermyon:spin/key-value@2.0.0.[static]store.open",
                "key-value",
            ),
            ("spin:sqlite/sqlite@3.0.0", "databases"),
            ("outbound-pg.query", "databases"),
            ("wasi-outbound-http.request", "outgoing-http"),
            ("fermyon:spin/key-value.open", "key-value"),
            ("wasi:sockets/tcp@0.2.0-rc-2023-10-18", "sockets"),
            ("fermyon:spin/rdbms-types@2.0.0", ""),
            ("fermyon:spin/llm@2.0.0", "outgoing-http"),
            ("wasmcloud:keyvalue/store@0.2.0", "key-value"),
            ("wasmcloud:blobstore/blobstore@0.1.0", "files"),
            ("wasmcloud:messaging/consumer@0.2.0", "events"),
            ("wasmcloud:messaging/types@0.3.0", ""),
            ("wasi:filesystem/preopens@0.2.0", "files"),
            ("wasi:blobstore/blobstore@0.2.0-draft", "files"),
            ("wasi_snapshot_preview1.path_open", "files"),
            ("wasi_snapshot_preview1.fd_write", ""),
            ("denied-wasi:sockets/tcp@0.2.0", ""),
        ] {
            let found = Capabilities::of_imports(&[import.to_owned()]);
            assert_eq!(found.to_string(), expect, "{import}");
        }
    }
}
