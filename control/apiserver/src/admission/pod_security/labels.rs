//! The `pod-security.kubernetes.io/` labels of a Namespace.

use std::collections::BTreeMap;
use std::fmt;

use euston_api::field::{ErrorList, Path};

pub(super) const PREFIX: &str = "pod-security.kubernetes.io/";
const ENFORCE: [&str; 2] = [
    "pod-security.kubernetes.io/enforce",
    "pod-security.kubernetes.io/enforce-version",
];
const AUDIT: [&str; 2] = [
    "pod-security.kubernetes.io/audit",
    "pod-security.kubernetes.io/audit-version",
];
const WARN: [&str; 2] = [
    "pod-security.kubernetes.io/warn",
    "pod-security.kubernetes.io/warn-version",
];

/// In order of strictness.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }
}

/// A level as one Kubernetes release defines it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standard {
    pub level: Level,
    /// The `x` of `v1.x`; `None` is `latest`.
    pub minor: Option<i64>,
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.minor {
            Some(minor) => write!(f, "{}:v1.{minor}", self.level.name()),
            None => write!(f, "{}:latest", self.level.name()),
        }
    }
}

/// The standard of each mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Modes {
    pub enforce: Standard,
    pub audit: Standard,
    pub warn: Standard,
}

impl Modes {
    /// Reads the labels, and reports the invalid ones. An invalid level enforces `restricted`, and neither audits nor warns.
    pub fn parse(labels: Option<&BTreeMap<String, String>>, defaults: Self) -> (Self, ErrorList) {
        let mut errors = ErrorList::new();
        let Some(labels) = labels else {
            return (defaults, errors);
        };
        let mut read =
            |keys, default, if_invalid| standard(labels, keys, default, if_invalid, &mut errors);
        let enforce = read(ENFORCE, defaults.enforce, Level::Restricted);
        let audit = read(AUDIT, defaults.audit, Level::Privileged);
        let mut warn = read(WARN, defaults.warn, Level::Privileged);
        // So that a workload gets a warning when its pods would be rejected.
        let is_enforce_valid = labels
            .get(ENFORCE[0])
            .is_some_and(|l| l == enforce.level.name());
        if is_enforce_valid && enforce.level > warn.level && !labels.contains_key(WARN[0]) {
            warn.level = enforce.level;
            if !labels.contains_key(WARN[1]) {
                warn.minor = enforce.minor;
            }
        }
        let modes = Self {
            enforce,
            audit,
            warn,
        };
        (modes, errors)
    }

    /// Whether every pod passes in every mode.
    pub fn is_privileged(&self) -> bool {
        let all = [self.enforce, self.audit, self.warn];
        all.iter().all(|mode| mode.level == Level::Privileged)
    }
}

fn standard(
    labels: &BTreeMap<String, String>,
    [level_key, version_key]: [&str; 2],
    mut standard: Standard,
    if_invalid: Level,
    errors: &mut ErrorList,
) -> Standard {
    let mut invalid = |key: &str, value: &str, rule: &str| {
        errors.invalid(Path::new("metadata").child("labels").key(key), value, rule);
    };
    if let Some(name) = labels.get(level_key) {
        let mut levels = [Level::Privileged, Level::Baseline, Level::Restricted].into_iter();
        standard.level = levels.find(|l| l.name() == name).unwrap_or_else(|| {
            let rule = "must be one of privileged, baseline, restricted";
            invalid(level_key, name, rule);
            if_invalid
        });
    }
    if let Some(version) = labels.get(version_key) {
        let minor = version.strip_prefix("v1.").and_then(|x| x.parse().ok());
        // Signs and leading zeros are not allowed.
        standard.minor = minor.filter(|x: &i64| *x >= 0 && format!("v1.{x}") == *version);
        if standard.minor.is_none() && version != "latest" {
            invalid(version_key, version, r#"must be "latest" or "v1.x""#);
        }
    }
    standard
}
