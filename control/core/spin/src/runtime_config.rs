//! `runtime-config.toml`: where an application's stores and language models are.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::app::App;
use crate::content::{guest_path, sha256_hex};
use crate::error::{Context, Result, fail, parse_toml};
use crate::services::{Endpoint, LlmCompute};
use crate::validate::check_name;

/// Where a pod mounts its runtime configuration.
pub const RUNTIME_CONFIG_PATH: &str = "/runtime-config.toml";
/// The default directory of SQLite databases, as a path in the container.
pub const STATE_DIR: &str = "/.spin";

/// The backend of a key-value store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyValueStore {
    /// The cluster's bucket of this name.
    Bucket(String),
    /// A Redis server.
    Redis {
        /// A `redis://` or `rediss://` URL, which may hold a password.
        url: String,
    },
}

impl KeyValueStore {
    /// The bucket's name, if the store is one.
    pub fn bucket(self) -> Option<String> {
        match self {
            Self::Bucket(name) => Some(name),
            Self::Redis { .. } => None,
        }
    }
}

/// Maps store labels to backends. A label that is not configured gets the built-in backend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuntimeConfig {
    /// Settings that have no effect on this host. Callers report them.
    pub warnings: Vec<String>,
    /// The server for language models.
    pub llm: Option<LlmCompute>,
    key_value_stores: BTreeMap<String, KeyValueStore>,
    libsql_servers: BTreeMap<String, Endpoint>,
    database_paths: BTreeMap<String, String>,
    state_dir: Option<String>,
}

/// Whether the application uses a store, given its section and label.
type IsUsed<'a> = &'a dyn Fn(&str, &str) -> bool;
type Table = Map<String, Value>;

impl RuntimeConfig {
    /// Parses the file for an application.
    ///
    /// # Errors
    /// If it is malformed, or gives a store of the application a backend that this host does not have. For an unused
    /// store that is a warning. Messages never quote a URL or a token.
    pub fn parse(text: &str, app: &App) -> Result<Self> {
        let (stores, databases) = (app.key_value_stores(), app.databases());
        let uses_models = app.components.iter().any(|one| !one.ai_models.is_empty());
        let mut config = Self::parse_with(text, &|section, label| match section {
            "key_value_store" => stores.contains(label),
            "llm_compute" => uses_models,
            _ => databases.contains(label),
        })?;
        if uses_models && config.llm.is_none() {
            let warning = "calls to ai_models fail: nodes run no models; set llm_compute in the runtime configuration";
            config.warnings.push(warning.to_owned());
        }
        Ok(config)
    }

    /// The buckets of the default store and of the stores in the file, for callers that do not have the application.
    ///
    /// # Errors
    /// If the file is invalid for every application.
    pub fn buckets(text: &str) -> Result<Vec<String>> {
        let mut stores = Self::parse_with(text, &|_, _| false)?.key_value_stores;
        stores
            .entry("default".into())
            .or_insert(KeyValueStore::Bucket("default".into()));
        Ok(stores
            .into_values()
            .filter_map(KeyValueStore::bucket)
            .collect())
    }

    pub(crate) fn parse_with(text: &str, is_used: IsUsed) -> Result<Self> {
        let mut config = Self::default();
        for (key, value) in parse_toml::<Table>(text).at("runtime config")? {
            config
                .set(&key, value, is_used)
                .at(format_args!("runtime config: {key}"))?;
        }
        Ok(config)
    }

    /// The backend of a key-value store.
    pub fn key_value_store(&self, label: &str) -> KeyValueStore {
        match self.key_value_stores.get(label) {
            Some(store) => store.clone(),
            None => KeyValueStore::Bucket(bucket_name(label)),
        }
    }

    /// The server of a SQLite database of type `libsql`.
    pub fn libsql_server(&self, label: &str) -> Option<&Endpoint> {
        self.libsql_servers.get(label)
    }

    /// The absolute path of any other SQLite database in the container, for a label that the application declares.
    pub fn database_path(&self, label: &str) -> String {
        let directory = self.state_dir.as_deref().unwrap_or(STATE_DIR);
        match self.database_paths.get(label) {
            Some(path) => path.clone(),
            // Spin's file name, so that an existing volume keeps its data.
            None if label == "default" => format!("{directory}/sqlite_db.db"),
            None => format!("{directory}/{label}.sqlite"),
        }
    }

    fn set(&mut self, key: &str, value: Value, is_used: IsUsed) -> Result<()> {
        match key {
            "key_value_store" | "sqlite_database" => {
                for (label, store) in table(value)? {
                    check_name(&label)?;
                    match self.add_store(key, &label, store) {
                        Err(error) if !is_used(key, &label) => {
                            self.ignore(&format!("{key}.{label}"), &error.0)
                        }
                        added => added.at(&label)?,
                    }
                }
            }
            "state_dir" => match string(value)?.trim_end_matches('/') {
                "" => self.ignore(key, "it does not name a subdirectory"),
                path => self.state_dir = Some(format!("/{}", guest_path(path)?)),
            },
            "log_dir" => self.ignore(key, "output goes to the pod's log"),
            "llm_compute" => match table(value).and_then(|options| self.set_llm(options)) {
                Err(error) if !is_used(key, "") => self.ignore(key, &error.0),
                set => set?,
            },
            "outbound_http" => self.ignore(key, "the node manages outbound connections"),
            "variables_provider" | "config_provider" => {
                fail!("not supported; set SPIN_VARIABLE_* from a Secret or a ConfigMap")
            }
            "outbound_networking" => fail!("not supported; use a NetworkPolicy"),
            "client_tls" => {
                fail!("not supported; mount CA certificates at /etc/ssl/certs/ca-certificates.crt")
            }
            _ => fail!(
                "unknown setting; expected key_value_store, sqlite_database, llm_compute or state_dir"
            ),
        }
        Ok(())
    }

    fn add_store(&mut self, section: &str, label: &str, store: Value) -> Result<()> {
        let mut options = table(store)?;
        let mut take = |name: &str| options.remove(name).map(string).transpose().at(name);
        match (section, take("type")?.as_deref()) {
            (_, None) => fail!("type is required"),
            ("key_value_store", Some("spin")) => {
                let bucket = bucket_name(label);
                if take("path")?.is_some() {
                    let reason = format!("the data is in the bucket {bucket:?}");
                    self.ignore(&format!("{section}.{label}.path"), &reason);
                }
                self.key_value_stores
                    .insert(label.to_owned(), KeyValueStore::Bucket(bucket));
            }
            ("key_value_store", Some("redis")) => {
                let url = take("url")?.unwrap_or_default().trim().to_owned();
                let parsed = url::Url::parse(&url);
                if !parsed
                    .is_ok_and(|url| matches!(url.scheme(), "redis" | "rediss") && url.has_host())
                {
                    fail!("url must be a redis:// or rediss:// URL");
                }
                self.key_value_stores
                    .insert(label.to_owned(), KeyValueStore::Redis { url });
            }
            ("key_value_store", Some(other)) => {
                fail!("type {other:?} is not supported; use \"spin\" or \"redis\"")
            }
            (_, Some("spin")) => {
                // A relative path starts at the configuration file's directory, which is the root.
                if let Some(path) = take("path")? {
                    self.database_paths
                        .insert(label.to_owned(), format!("/{}", guest_path(&path)?));
                }
            }
            (_, Some("libsql")) => {
                let server = Endpoint::new(take("url")?, take("token")?)?;
                self.libsql_servers.insert(label.to_owned(), server);
            }
            (_, Some(other)) => {
                fail!("type {other:?} is not supported; use \"spin\" or \"libsql\"")
            }
        }
        none_left(&options)
    }

    fn set_llm(&mut self, mut options: Table) -> Result<()> {
        let mut take = |name: &str| options.remove(name).map(string).transpose().at(name);
        match take("type")?.as_deref() {
            Some("spin") => self.ignore(
                "llm_compute",
                "nodes run no models; use type \"remote_http\"",
            ),
            Some("remote_http") => {
                let endpoint = Endpoint::new(take("url")?, take("auth_token")?)?;
                let (llm, is_path_ignored) =
                    LlmCompute::new(take("api_type")?.as_deref(), endpoint)?;
                if is_path_ignored {
                    self.ignore(
                        "the path in llm_compute.url",
                        "as in Spin, the API's own paths replace it",
                    );
                }
                self.llm = Some(llm);
            }
            _ => fail!("type must be \"remote_http\""),
        }
        none_left(&options)
    }

    fn ignore(&mut self, setting: &str, reason: &str) {
        self.warnings
            .push(format!("runtime config: {setting} has no effect: {reason}"));
    }
}

fn none_left(options: &Table) -> Result<()> {
    match options.keys().next() {
        Some(name) => fail!("unknown option {name:?}"),
        None => Ok(()),
    }
}

fn table(value: Value) -> Result<Table> {
    match value {
        Value::Object(table) => Ok(table),
        _ => fail!("expected a table"),
    }
}

fn string(value: Value) -> Result<String> {
    match value {
        Value::String(text) => Ok(text),
        _ => fail!("expected a string"),
    }
}

/// The bucket that holds a key-value store. A label that is a DNS label is its own bucket name. Any other is converted
/// to one and gets a hash suffix, so that `a_b` and `a-b` stay separate. Stored data depends on this mapping.
pub fn bucket_name(label: &str) -> String {
    let name = label
        .to_ascii_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let name = name.trim_matches('-');
    if name == label && (1..=63).contains(&name.len()) {
        return label.to_owned();
    }
    let name = format!("{name:.54}-{:.8}", sha256_hex(label.as_bytes()));
    name.trim_start_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{RUNTIME_CONFIG, app, assert_fails, seeded};

    #[test]
    fn labels_map_to_backends() {
        let config = RuntimeConfig::parse(RUNTIME_CONFIG, &app()).unwrap();
        let url = "redis://cache:6379".to_owned();
        assert_eq!(
            config.key_value_store("default"),
            KeyValueStore::Redis { url }
        );
        assert_eq!(
            config.key_value_store("carts"),
            KeyValueStore::Bucket("carts".into())
        );
        assert_eq!(config.database_path("orders"), "/data/orders.db");
        assert_eq!(config.database_path("default"), "/.spin/sqlite_db.db");
        assert!(
            matches!(&config.warnings[..], [only] if only.contains("carts.path has no effect"))
        );
        assert_eq!(RuntimeConfig::buckets(RUNTIME_CONFIG).unwrap(), ["carts"]);
        assert_eq!(RuntimeConfig::buckets("").unwrap(), ["default"]);
        let moved = RuntimeConfig::parse("state_dir = 'data/'", &app()).unwrap();
        assert_eq!(moved.database_path("orders"), "/data/orders.sqlite");
    }

    #[test]
    fn errors_name_the_setting_and_hide_credentials() {
        let mut app = app();
        app.components[0].ai_models = vec!["llama2-chat".into()];
        for (text, message) in [
            (
                "[key_value_store.carts]\ntype = 'azure_cosmos'\nkey = 'hidden'",
                "carts: type \"azure_cosmos\"",
            ),
            (
                "[key_value_store.carts]\ntype = 'redis'\nurl = 'hidden'",
                "url must be",
            ),
            ("[key_value_store.carts]\nurl = 'hidden", "line 2"),
            (
                "[key_value_store.carts]\ntype = 'spin'\nurl = 'hidden'",
                "unknown option \"url\"",
            ),
            (
                "[sqlite_database.orders]\ntype = 'libsql'\nurl = 'libsql://hidden'",
                "url must be an http",
            ),
            (
                "llm_compute = { type = 'remote_http', url = 'http://a:hidden@b' }",
                "no credentials",
            ),
            (
                "llm_compute = { type = 'remote_http', url = 'http://a', auth_token = \"hidden\\nb: c\" }",
                "visible ASCII",
            ),
            (
                "llm_compute = { type = 'remote_http', url = 'http://a', api_type = 'openai' }",
                "use \"open_ai\"",
            ),
            (
                "[sqlite_database.orders]\ntype = 'spin'\npath = '../a'",
                "outside",
            ),
            ("[[config_provider]]\ntoken = 'hidden'", "SPIN_VARIABLE_"),
            ("[key_value_stores.a]", "unknown setting"),
        ] {
            assert_fails(RuntimeConfig::parse(text, &app), message);
            assert!(
                !RuntimeConfig::parse(text, &app)
                    .unwrap_err()
                    .0
                    .contains("hidden")
            );
        }
    }

    #[test]
    fn an_unsupported_backend_of_an_unused_store_is_a_warning() {
        let config = RuntimeConfig::parse("sqlite_database.carts.type = 'd1'", &app()).unwrap();
        assert!(config.warnings[0].contains("carts has no effect: type \"d1\""));
    }

    #[test]
    fn the_llm_url_keeps_only_the_path_before_the_api_version() {
        for (url, api, expected, warnings) in [
            ("https://a/", "open_ai", "https://a", 0),
            (
                "https://v1:8/v1/chat/completions",
                "open_ai",
                "https://v1:8",
                0,
            ),
            ("http://[::1]/api/v1", "open_ai", "http://[::1]/api", 0),
            ("http://a/v10", "open_ai", "http://a", 1),
            ("http://a/api/v1", "default", "http://a", 1),
        ] {
            let text = format!(
                "llm_compute = {{ type = 'remote_http', url = '{url}', api_type = '{api}' }}"
            );
            let config = RuntimeConfig::parse(&text, &app()).unwrap();
            let found = config.llm.unwrap().endpoint.url;
            assert_eq!(
                (&*found, config.warnings.len()),
                (expected, warnings),
                "{url}"
            );
        }
    }

    #[test]
    fn bucket_names_are_stable() {
        assert_eq!(bucket_name("user-data"), "user-data");
        assert_eq!(bucket_name("user_data"), "user-data-3279da18");
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn bucket_names_are_distinct_dns_labels(prefix in "(é|a{62})?", a in "[aA_-]{0,3}", b in "[aA_-]{0,3}") {
            let name = bucket_name(&format!("{prefix}{a}"));
            prop_assert!((1..=63).contains(&name.len()) && name.trim_matches('-') == name);
            prop_assert!(name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-')));
            prop_assert_eq!(name == bucket_name(&format!("{prefix}{b}")), a == b);
        }
    }
}
