//! The key `edition`, and every default that depends on it. Each has a row under "Editions" in docs/reference/euston-toml.md.

use euston_spin::BucketScope;

use crate::content::Adapter;
use crate::protocol::Protocol;
use crate::reader::{Invalid, Reader};
use crate::sandbox::Mode;

const KEY: &str = "edition";

/// A set of defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Edition {
    /// That of a file without the key.
    #[default]
    First = 1,
    /// `edition = 2`
    Second = 2,
}

impl Edition {
    /// The edition of new projects.
    pub const LATEST: Self = Self::Second;

    /// Its value of `edition`.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Whether every command in the project's directories uses its `context` and `namespace`.
    pub fn directs_all_commands(self) -> bool {
        self >= Self::Second
    }

    /// Whether a migration out of order and an unknown column in double quotes are errors, and not warnings.
    pub fn has_strict_sql(self) -> bool {
        self >= Self::Second
    }

    /// The default of `sandbox.mode`.
    pub(crate) fn mode(self) -> Mode {
        match self {
            Self::First => Mode::Handler,
            Self::Second => Mode::Process,
        }
    }

    /// Whether a line of a document starts with the key. The document need not be valid TOML.
    pub fn is_named_in(text: &str) -> bool {
        text.lines().any(|line| {
            let mut words = line.split([' ', '\t', '=', ':', '"', '\'']);
            words.find(|word| !word.is_empty()) == Some(KEY)
        })
    }

    pub(crate) fn read(keys: &mut Reader) -> Result<Self, Invalid> {
        match keys.number::<u8>(KEY, 1..=Self::LATEST.number().into()) {
            Ok(None | Some(1)) => Ok(Self::First),
            Ok(Some(_)) => Ok(Self::Second),
            Err(error) => Err(Invalid {
                message: format!(
                    "{KEY}: expected 1 or 2, without quotes; a later edition needs a newer version of Euston"
                ),
                ..error
            }),
        }
    }
}

/// The values that an edition gives to the keys that a file omits. They are kept apart from the file's own values, because
/// a default that does not suit the guest is skipped, while such a key is an error.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Defaults {
    /// For a guest that handles HTTP requests, messages or cron events, and for a site.
    pub rollout_check: bool,
    /// For a guest that handles HTTP requests.
    pub protect_event_paths: bool,
    /// For every domain.
    pub https_only: bool,
    /// For a handler that the adapter builds.
    pub sandbox_requests: Option<u64>,
    /// For an application that is not deployed yet.
    pub bucket_scope: Option<BucketScope>,
    /// For a command that the adapter builds, if it has a port.
    pub protocol: Option<Protocol>,
    /// Whether the grace period is the time that a job may take. For a guest that gets events or messages.
    pub grace_period_covers_jobs: bool,
    /// Whether the autoscaler's target is at most `limits.requests-at-once`.
    pub target_follows_limit: bool,
}

impl Defaults {
    pub(crate) fn read(
        keys: &mut Reader,
        edition: Edition,
        adapter: Option<Adapter>,
    ) -> Result<Self, Invalid> {
        let mut selects = |key| Ok::<_, Invalid>(edition >= Edition::Second && !keys.has(key)?);
        // Starting an interpreter's sandbox costs as much as many requests.
        let requests = adapter.and_then(|adapter| match adapter {
            Adapter::Python => Some(10_000),
            Adapter::Typescript => Some(1000),
            Adapter::Go | Adapter::Tokio => None,
        });
        let is_command = adapter.is_some_and(Adapter::builds_command);
        Ok(Self {
            protocol: (selects("protocol")? && is_command).then_some(Protocol::Http),
            grace_period_covers_jobs: selects("limits.grace-period")?,
            target_follows_limit: selects("scaling.requests-per-pod")?,
            rollout_check: selects("rollout-check")?,
            protect_event_paths: selects("protect-event-paths")?,
            https_only: selects("gateway.https-only")?,
            sandbox_requests: selects("sandbox.requests")?.then_some(requests).flatten(),
            bucket_scope: selects("stores.bucket-scope")?.then_some(BucketScope::Application),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    #[test]
    fn the_second_edition_has_defaults_for_omitted_keys_only() {
        let defaults = |keys: &str| {
            let text = format!("build = {{ adapter = 'python', entry = 'a' }}\n{keys}");
            Settings::parse(&text).unwrap().defaults
        };
        let all = Defaults {
            rollout_check: true,
            protect_event_paths: true,
            https_only: true,
            sandbox_requests: Some(10_000),
            bucket_scope: Some(BucketScope::Application),
            grace_period_covers_jobs: true,
            target_follows_limit: true,
            ..Defaults::default()
        };
        assert_eq!(defaults("edition = 2"), all);
        let explicit = "edition = 2\nrollout-check = false\nprotect-event-paths = false\n\
                        limits.grace-period = '9s'\nscaling = { to-zero = '9s', requests-per-pod = 9 }\n\
                        gateway.https-only = false\nsandbox.mode = 'handler'\nsandbox.requests = 1\nstores.bucket-scope = 'namespace'";
        for keys in ["", "edition = 1", explicit] {
            assert_eq!(defaults(keys), Defaults::default(), "{keys}");
        }
    }

    #[test]
    fn an_unknown_edition_is_reported_before_the_keys_that_it_may_define() {
        for value in ["0", "3", "2024", "'2'", "2.0", "true"] {
            let text = format!("port = 'any'\nlater = 1\nedition = {value}");
            let error = Settings::parse(&text).unwrap_err().to_string();
            assert!(
                error.starts_with("line 3: edition: expected 1 or 2"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_key_is_found_in_an_invalid_document() {
        for text in ["<<<<<<<\r\nedition=2", " 'edition' = ", "edition: 2"] {
            assert!(Edition::is_named_in(text), "{text}");
        }
        for text in ["", "# edition = 2", "name = 'edition", "editions = 2"] {
            assert!(!Edition::is_named_in(text), "{text}");
        }
    }
}
