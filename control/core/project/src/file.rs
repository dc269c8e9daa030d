//! The keys of `euston.toml`.

use std::path::PathBuf;
use std::time::Duration;

use euston_api::scaling::SANDBOX_REQUESTS_MAX;
use euston_spin::BucketScope;

use crate::events::Events;
use crate::reader::{Invalid, Reader};
use crate::values::{self, SecretReference, Sql, Variable};

const PORT_MAX: i64 = u16::MAX as i64;
const COUNT_MAX: i64 = i32::MAX as i64;

/// The basic keys of `euston.toml`; [`Settings`](crate::Settings) has all. Paths are relative to its directory.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs)] // docs/reference/euston-toml.md describes each key
pub struct File {
    pub name: Option<String>,
    pub namespace: Option<String>,
    pub context: Option<String>,
    pub source: Option<PathBuf>,
    /// Not validated.
    pub repository: Option<String>,
    pub domains: Vec<String>,
    pub port: Option<u16>,
    pub node_port: Option<u16>,
    pub args: Vec<String>,
    pub env_files: Vec<PathBuf>,
    pub timeout: Option<Duration>,
    pub rollout_check: bool,
    pub build_command: Option<String>,
    pub build_watch: Vec<String>,
    pub env: Vec<(String, String)>,
    pub variables: Vec<Variable>,
    pub secrets: Vec<SecretReference>,
    pub replicas: Option<i32>,
    pub scale_to_zero: Option<Duration>,
    pub replicas_min: Option<i32>,
    pub replicas_max: Option<i32>,
    pub requests_per_pod: Option<i32>,
    pub memory: Option<String>,
    pub cpu: Option<String>,
    pub request_timeout: Option<Duration>,
    pub sandbox_requests: Option<u64>,
    /// Claims and their paths.
    pub volumes: Vec<(String, String)>,
    pub buckets: Vec<String>,
    pub bucket_scope: Option<BucketScope>,
    pub sqlite: Vec<Sql>,
    /// Labels and their databases.
    pub databases: Vec<(String, String)>,
    pub local_data: bool,
    pub runtime_config_file: Option<PathBuf>,
    pub events: Option<Events>,
}

impl File {
    /// All keys but those of `[events]`.
    pub(crate) fn read(keys: &mut Reader) -> Result<Self, Invalid> {
        Ok(Self {
            name: keys.string("name", values::name)?,
            namespace: keys.string("namespace", values::namespace)?,
            context: keys.string("context", values::nonempty)?,
            source: keys.string("source", values::path)?,
            repository: keys.string("repository", values::nonempty)?,
            domains: keys.list("domains", values::domain)?,
            port: keys.number("port", 1..=PORT_MAX)?,
            node_port: keys.number("node-port", 30_000..=32_767)?,
            args: keys.list("args", |text| Ok(text.to_owned()))?,
            env_files: keys.list("env-files", values::path)?,
            timeout: keys.string("timeout", values::duration)?,
            rollout_check: keys.boolean("rollout-check")?,
            build_command: keys.string("build.command", values::nonempty)?,
            build_watch: keys.list("build.watch", values::pattern)?,
            env: keys.entries("env", values::env)?,
            variables: keys.entries("variables", values::variable)?,
            secrets: keys.entries("secrets", values::secret)?,
            replicas: keys.number("scaling.replicas", 1..=COUNT_MAX)?,
            scale_to_zero: keys.string("scaling.to-zero", values::idle)?,
            replicas_min: keys.number("scaling.min", 0..=COUNT_MAX)?,
            replicas_max: keys.number("scaling.max", 1..=COUNT_MAX)?,
            requests_per_pod: keys.number("scaling.requests-per-pod", 1..=COUNT_MAX)?,
            memory: keys.string("limits.memory", values::memory)?,
            cpu: keys.string("limits.cpu", values::cpu)?,
            request_timeout: keys.string("limits.request-timeout", values::request_timeout)?,
            sandbox_requests: keys.number("sandbox.requests", 1..=SANDBOX_REQUESTS_MAX as i64)?,
            volumes: keys.entries("volumes", values::volume)?,
            buckets: keys.list("stores.buckets", values::bucket)?,
            bucket_scope: keys.string("stores.bucket-scope", |text| {
                text.parse::<BucketScope>().map_err(str::to_owned)
            })?,
            sqlite: keys.list("stores.sqlite", values::sql)?,
            databases: keys.entries("stores.databases", values::database)?,
            local_data: keys.boolean("stores.local-data")?,
            runtime_config_file: keys.string("stores.runtime-config-file", values::path)?,
            events: None,
        })
    }

    pub(crate) fn check_combinations(&self, keys: &mut Reader) -> Result<(), Invalid> {
        for key in ["scaling.min", "scaling.max", "scaling.requests-per-pod"] {
            keys.require(key, self.scale_to_zero.is_some(), "requires `to-zero`")?;
        }
        let max = self.replicas_max.unwrap_or(i32::MAX);
        for (key, count) in [
            ("scaling.min", self.replicas_min),
            ("scaling.replicas", self.replicas),
        ] {
            keys.require(key, count <= Some(max), "must not exceed `max`")?;
        }
        keys.require(
            "stores.local-data",
            !self.local_data || (self.sqlite.is_empty() && self.databases.is_empty()),
            "`sqlite` and `databases` need replicated data",
        )?;
        let variables = self.variables.iter().filter_map(|one| match one {
            Variable::Literal(name, _) | Variable::File(name, _) => Some(name),
            Variable::Table(_) => None,
        });
        let mut plain = self.env.iter().map(|(name, _)| name).chain(variables);
        match plain.find(|name| self.secrets.iter().any(|secret| secret.name == **name)) {
            Some(name) => {
                let why = format!("{name} is also in [env] or [variables]");
                keys.require("secrets", false, &why)
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The manual's example, which has every key.
    pub(crate) fn example() -> &'static str {
        let page = include_str!("../../../../docs/reference/euston-toml.md");
        let (_, block) = page.split_once("```toml\n").unwrap();
        block.split_once("```").unwrap().0
    }

    #[test]
    fn the_example_of_the_manual_sets_every_key() {
        let file = crate::Settings::parse(example()).unwrap();
        let fields = format!("{file:#?}");
        let is_unset = |line: &&str| line.ends_with(": None,") || line.ends_with(": [],");
        let unset = Vec::from_iter(
            fields
                .lines()
                .filter(is_unset)
                .filter_map(|line| line.trim().split(':').next()),
        );
        // Keys replace the edition's three defaults, and the others exclude `source`.
        let expected = [
            "sandbox_requests",
            "bucket_scope",
            "protocol",
            "sqlite_files",
            "adapter",
            "entry",
            "build_flags",
            "programs",
            "omit",
            "overrides",
            "compile",
            "extras",
            "scripts",
            "mode",
            "threads",
        ];
        assert_eq!(unset, expected);
        assert_eq!(file.volumes, [("shop-data".to_owned(), "/data".to_owned())]);
        assert!(file.env.contains(&("WORKERS".to_owned(), "4".to_owned())));
        let secrets = file.secrets.iter();
        let secrets = secrets.map(|one| format!("{} {} {}", one.name, one.secret, one.key));
        assert_eq!(
            Vec::from_iter(secrets),
            ["API_KEY shop API_KEY", "DB_PASSWORD postgres password"]
        );
        assert_eq!(File::parse(""), Ok(File::default()));
    }

    #[test]
    fn errors_have_the_line_the_key_and_a_suggestion() {
        for (text, line, message) in [
            ("\nnmae = 'a'", 2, "key \"nmae\"; did you mean `name`?"),
            ("domain = 'a'", 1, "did you mean `domains`?"),
            ("node_port = 30000", 1, "did you mean `node-port`?"),
            ("replicas = 2", 1, "did you mean `replicas` in [scaling]?"),
            ("[limits]\nname = 'a'", 2, "`name`, before the first table?"),
            ("\n[scalling]\nmin = 1", 2, "did you mean `scaling`?"),
            ("[build]\nzzz = 1", 2, "one of command, watch, adapter"),
            ("zzz = 1\naaa = 1", 1, "\"zzz\""),
            ("'build.command' = 'make'", 1, "unknown key"),
            (
                "build = 'make'",
                1,
                "build: expected a table, as in [build]",
            ),
            ("name = 'a'\nname = 'b'", 2, "duplicate key"),
            ("name = 'Shop'", 1, "name: a DNS-1035 label"),
            ("domains = 'a'", 1, "domains: expected a list"),
            ("domains = [\n'a',\n'https://b']", 3, "without a scheme"),
            ("port = '80'", 1, "port: expected a whole number from 1 to"),
            ("port = 65536", 1, "port: expected a whole number"),
            ("rollout-check = 'yes'", 1, "expected true or false"),
            ("[build]\nwatch = ['a**']", 2, "build.watch: Pattern syntax"),
            ("[env]\nA = 1.10", 2, "env.A: expected a string in quotes"),
            ("[variables]\nKey = 'a'", 2, "invalid variable name"),
            (
                "[secrets]\nA = 'p@ss word'",
                2,
                "expected SECRET or SECRET/KEY",
            ),
            ("env.A = 'a'\n[secrets]\nA = 'b'", 2, "A is also in [env]"),
            ("[scaling]\nmax = 3", 2, "scaling.max: requires `to-zero`"),
            ("[scaling]\nto-zero = '9s'\nmax = 1\nmin = 2", 4, "exceed"),
            ("[limits]\nmemory = '128m'", 2, "such as 128Mi"),
            ("[limits]\nrequest-timeout = '1500ms'", 2, "whole seconds"),
            ("[[events.subscriptions]]\ntype = 'a'", 1, "requires `name`"),
            (
                "[events]\nsubscriptions = 1",
                2,
                "as in [[events.subscriptions]]",
            ),
            ("[[events.schedules]]\nname = 'a'", 1, "requires `schedule`"),
            ("[[events.schedules]]\nschedule = '* *'", 2, "5 or 6 fields"),
            (
                "[[events.subscriptions]]\npath = '//a'",
                2,
                "such as /events",
            ),
            (
                "[[events.subscriptions]]\nname = 'a'\n[[events.subscriptions]]\nname = 'a'",
                4,
                "name: is used twice",
            ),
            (
                "[[events.subscriptions]]\nconcurrency = 0",
                2,
                "from 1 to 1000",
            ),
            (
                "[[events.subscriptions]]\nrate-limit = '2'",
                2,
                "such as 2/s",
            ),
            (
                "[[events.subscriptions]]\nformat = 'xml'",
                2,
                "binary or json",
            ),
            (
                "[[events.subscriptions]]\noverlap = 'skip'",
                2,
                "unknown key",
            ),
            (
                "[[events.schedules]]\noverlap = 'no'",
                2,
                "allow, skip or wait",
            ),
            ("[[events.schedules]]\ntimeout = '25h'", 2, "to 24h"),
            ("[messaging]\nsubscriptions = ['a,b']", 2, "without commas"),
            (
                "[messaging]\nconsumer-group = 'a'",
                2,
                "requires `subscriptions`",
            ),
            ("[volumes]\nclaim = '/data'", 2, "\"/PATH\" = \"CLAIM\""),
            (
                "[stores]\nsqlite = ['a']\nlocal-data = true",
                3,
                "replicated",
            ),
        ] {
            let error = File::parse(text).unwrap_err();
            assert!(
                error.line == line && error.message.contains(message),
                "{text}: {error}"
            );
        }
    }
}
