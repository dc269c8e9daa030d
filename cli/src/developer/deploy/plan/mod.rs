//! Checks the flags against the guest and decides what to run. No I/O.

pub(crate) mod buckets;
pub(crate) mod data;
pub(crate) mod declarations;
pub(crate) mod event_warnings;
pub(crate) mod gateway;
pub(crate) mod limits;
pub(crate) mod manifests;
pub(crate) mod pod;
pub(crate) mod process_mode;
pub(crate) mod removals;
pub(crate) mod reset;
pub(crate) mod workload;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{anyhow, bail, ensure};
use euston_api::keyvalue::DEFAULT_BUCKET;
use euston_builder::project::workload_name;
use euston_events::BROKER_HOST;
use euston_interfaces::{Provider, uses};
use euston_project::values::{self, DEFAULT_LABEL};
use euston_project::{Events, ReleaseCommand};
use euston_release::commands::Worker;
use euston_spin::{
    AllowedHosts, App, ENV_LISTEN_ADDR, RuntimeConfig, Variables, variable_env_name,
};

use self::data::{Data, Script, Store};
use self::workload::{Guest, Workload};
use crate::developer::deploy::settings::Settings;

/// The key of the runtime configuration in the Secret.
pub(crate) const CONFIG_KEY: &str = "runtime-config.toml";
/// Knative's variable for the URL to which an application sends events.
pub(crate) const SINK: &str = "K_SINK";
/// By convention, the port on which a server listens.
const PORT: &str = "PORT";
/// Tells an adapter the content of `stores.sqlite-files`, in JSON.
const SQLITE_FILES: &str = "EUSTON_SQLITE_FILES";
/// Tells an adapter that the program opens its port itself.
const OWN_SOCKET: &str = "EUSTON_OWN_SOCKET";

/// The value of a variable.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Setting {
    /// In the pod template.
    Plain(String),
    /// In the workload's generated Secret.
    Hidden(String),
    /// In an existing Secret.
    Reference { secret: String, key: String },
}

pub(crate) type Environment = BTreeMap<String, Setting>;

/// The contents of the files that the settings name.
pub(crate) struct Inputs {
    /// For a site without a project.
    pub(crate) folder_name: Option<String>,
    pub(crate) env: Environment,
    /// Spin's runtime configuration.
    pub(crate) config: Option<String>,
    pub(crate) scripts: Vec<Script>,
}

#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) name: String,
    pub(crate) repository: String,
    pub(crate) image: String,
    pub(crate) workload: Workload,
    pub(crate) is_resident: bool,
    pub(crate) release_command: Option<ReleaseCommand>,
    pub(crate) workers: Vec<Worker>,
    pub(crate) env: Environment,
    /// Spin's runtime configuration.
    pub(crate) config: Option<String>,
    pub(crate) domains: Vec<String>,
    pub(crate) buckets: BTreeSet<String>,
    /// Whether the guest can open one of them.
    pub(crate) uses_buckets: bool,
    pub(crate) data: Data,
    pub(crate) events: Option<Events>,
    pub(crate) warnings: Vec<String>,
}

impl Plan {
    /// `imports` are those of all components.
    pub(crate) fn new(
        settings: &Settings,
        (guest, imports): (Guest, &[String]),
        digest: &str,
        Inputs {
            folder_name,
            env,
            config,
            scripts,
        }: Inputs,
    ) -> anyhow::Result<Self> {
        let name = match (settings.name.clone().or(folder_name), guest) {
            (Some(name), _) => name,
            (None, Guest::Spin(app)) => workload_name(&app.name)?,
            (None, _) => workload_name(
                &settings
                    .path
                    .file_stem()
                    .unwrap_or_default()
                    .to_string_lossy(),
            )?,
        };
        gateway::check(settings)?;
        let is_resident = match guest {
            Guest::Resident => true,
            // A script that serves nothing need not import the server.
            Guest::Command => settings.mode.is_some() && settings.worker,
            _ => false,
        };
        process_mode::check(settings, is_resident)?;
        let mut seen = BTreeSet::new();
        let domains = settings.domains.iter().filter(|host| seen.insert(*host));
        let repository = settings.repository.clone().unwrap_or_else(|| name.clone());
        let mut plan = Self {
            image: format!("{repository}@{digest}"),
            repository,
            name,
            workload: Workload::new(settings, guest)?,
            is_resident,
            release_command: None,
            workers: Vec::new(),
            env,
            config,
            domains: domains.cloned().collect(),
            buckets: BTreeSet::new(),
            uses_buckets: false,
            data: Data::default(),
            events: settings.events.clone(),
            warnings: Vec::new(),
        };
        if matches!(guest, Guest::Site) {
            for (setting, is_set) in [
                ("variables", !plan.env.is_empty()),
                ("arguments", !settings.args.is_empty()),
                ("volumes", !settings.volumes.is_empty()),
                ("Secret files", !settings.secret_files.is_empty()),
                ("events", plan.events.is_some()),
                ("sandbox settings", settings.sandbox_requests.is_some()),
            ] {
                ensure!(
                    !is_set,
                    "a static site has no guest that could use {setting}"
                );
            }
        }
        for path in &settings.files {
            let mut volumes = settings.volumes.iter();
            if let Some((claim, _)) = volumes.find(|(_, at)| Path::new(path).starts_with(at)) {
                let warning = format!("the volume {claim} hides {path} of [files]");
                plan.warnings.push(warning);
            }
        }
        if let Some(events) = &plan.events {
            ensure!(
                plan.workload.port().is_some()
                    || (events.subscriptions.is_empty() && events.schedules.is_empty()),
                "subscriptions and schedules require a guest that serves HTTP"
            );
            ensure!(
                !plan.env.contains_key(SINK),
                "{SINK} is set by [events]; choose its Broker with `broker`"
            );
            let limit = settings.limits.request_timeout;
            for one in &events.subscriptions {
                plan.warnings
                    .extend(event_warnings::of_subscription(one, limit));
            }
        }
        if plan.has_own_socket() {
            process_mode::check_own_socket(settings)?;
            let value = Setting::Plain("true".to_owned());
            plan.env.insert(OWN_SOCKET.to_owned(), value);
        }
        if is_resident && plan.workload.has_requests() {
            plan.warnings.extend(process_mode::warnings(settings));
        }
        plan.set_port_variable(settings);
        plan.set_sqlite_variable(settings);
        plan.set_commands(settings, guest)?;
        plan = plan.in_namespace(settings.namespace.as_deref().unwrap_or("default"));
        let mut stores = Vec::new();
        if let Guest::Spin(app) = guest {
            ensure!(
                settings.args.is_empty() || !app.command.is_empty(),
                "a Spin application takes no arguments without a command trigger"
            );
            ensure!(
                settings.stores.buckets.is_empty(),
                "--bucket does not apply to a Spin application; set key_value_stores in spin.toml"
            );
            plan.spin_variables(app)?;
            stores = plan.spin_stores(app, &scripts)?;
        } else {
            ensure!(
                plan.config.is_none(),
                "--runtime-config-file requires a Spin application"
            );
            plan.buckets.insert(DEFAULT_BUCKET.to_owned());
            plan.buckets.extend(settings.stores.buckets.iter().cloned());
            if uses(imports, Provider::Sqlite) {
                let labels = settings
                    .stores
                    .sqlite_files
                    .values()
                    .map(String::as_str)
                    .chain([DEFAULT_LABEL]);
                stores.extend(
                    BTreeSet::from_iter(labels)
                        .into_iter()
                        .map(|label| database(&RuntimeConfig::default(), label)),
                );
            }
        }
        plan.uses_buckets = !plan.buckets.is_empty()
            && (matches!(guest, Guest::Spin(_)) || uses(imports, Provider::KeyValue));
        // New projects have the key before their code uses a bucket.
        if settings.stores.has_scope_flag && !plan.uses_buckets {
            plan.warnings
                .push("--bucket-scope has no effect: the guest uses no bucket".to_owned());
        }
        stores.extend(uses(imports, Provider::Blobstore).then(Store::blobs));
        plan.data = Data::new(settings, &plan.name, &stores, scripts)?;
        plan.warnings.append(&mut plan.data.warnings);
        plan.warnings
            .extend(plan.workload.unprotected_paths(settings));
        Ok(plan)
    }

    fn set_commands(&mut self, settings: &Settings, guest: Guest) -> anyhow::Result<()> {
        self.release_command.clone_from(&settings.release);
        for one in settings.workers.iter().cloned() {
            let worker = Worker::new(one.name, one.args, one.replicas);
            let name = worker.deployment_name(&self.name);
            values::name(&name).map_err(|why| anyhow!("the worker {name}: {why}"))?;
            self.workers.push(worker);
        }
        ensure!(
            !self.has_commands() || matches!(guest, Guest::Command | Guest::Resident),
            "[release] and [[workers]] require a guest that is a command, and not a handler, site or Spin application"
        );
        ensure!(
            self.workers.is_empty() || self.workload != Workload::Job,
            "[[workers]] require an application that keeps running; set `port` or `worker = true`"
        );
        Ok(())
    }

    pub(crate) fn has_commands(&self) -> bool {
        self.release_command.is_some() || !self.workers.is_empty()
    }

    /// Whether a guest that could take its requests from the node listens on a socket instead.
    pub(crate) fn has_own_socket(&self) -> bool {
        self.is_resident && self.workload.socket_port().is_some()
    }

    /// A command with only `--port` keeps the variables that it had in 0.3.0.
    fn set_port_variable(&mut self, settings: &Settings) {
        if let Some(port) = self.workload.port()
            && (self.is_resident || self.workload.socket_port().is_some())
            && (settings.protocol.is_some() || settings.adapter.is_some())
            && !settings.image_env.contains_key(PORT)
        {
            let value = Setting::Plain(port.to_string());
            self.env.entry(PORT.to_owned()).or_insert(value);
        }
    }

    fn set_sqlite_variable(&mut self, settings: &Settings) {
        let files = &settings.stores.sqlite_files;
        if !files.is_empty() {
            let value = Setting::Plain(serde_json::json!(files).to_string());
            self.env.insert(SQLITE_FILES.to_owned(), value);
        }
    }

    /// Sets the URL of the Broker.
    pub(crate) fn in_namespace(mut self, namespace: &str) -> Self {
        if let Some(Events { broker, .. }) = &self.events {
            let url = format!("http://{BROKER_HOST}/{namespace}/{broker}");
            self.env.insert(SINK.to_owned(), Setting::Plain(url));
        }
        self
    }

    pub(crate) fn in_repository(mut self, repository: String) -> Self {
        self.image = self.image.replacen(&self.repository, &repository, 1);
        self.repository = repository;
        self
    }

    /// The content of the generated Secret: environment variables and [`CONFIG_KEY`].
    pub(crate) fn secrets(&self) -> BTreeMap<&str, &str> {
        let hidden = self.env.iter().filter_map(|(name, setting)| match setting {
            Setting::Hidden(value) => Some((name.as_str(), value.as_str())),
            _ => None,
        });
        let config = self.config.as_deref().map(|text| (CONFIG_KEY, text));
        hidden.chain(config).collect()
    }

    fn spin_variables(&mut self, app: &App) -> anyhow::Result<()> {
        let is_complete = Cell::new(true);
        let value = |name: &str| match self.env.get(name)? {
            Setting::Plain(value) | Setting::Hidden(value) => Some(value.clone()),
            Setting::Reference { .. } => {
                is_complete.set(false);
                Some(String::new())
            }
        };
        let variables = Variables::resolve(app, value)
            .map_err(|error| anyhow!("{error}; use --variable NAME=VALUE"))?;
        // The node checks hosts that may depend on a Secret.
        for component in app.components.iter().filter(|_| is_complete.get()) {
            AllowedHosts::new(component, &variables)?;
        }
        for (name, _) in app.variables.iter().filter(|(_, variable)| variable.secret) {
            for name in [variable_env_name(name), name.to_ascii_uppercase()] {
                if let Some(Setting::Plain(value)) = self.env.get(&name).cloned() {
                    self.env.insert(name, Setting::Hidden(value));
                }
            }
        }
        if let Some(port) = self.workload.port() {
            let address = Setting::Plain(format!("0.0.0.0:{port}"));
            let given = self.env.insert(ENV_LISTEN_ADDR.into(), address);
            ensure!(given.is_none(), "use --port instead of {ENV_LISTEN_ADDR}");
        }
        Ok(())
    }

    /// Returns the SQLite databases that are not on a libSQL server.
    fn spin_stores(&mut self, app: &App, scripts: &[Script]) -> anyhow::Result<Vec<Store>> {
        let config = RuntimeConfig::parse(self.config.as_deref().unwrap_or_default(), app)?;
        let stores = app.key_value_stores().into_iter();
        self.buckets
            .extend(stores.filter_map(|label| config.key_value_store(label).bucket()));
        let is_remote = |label: &str| config.libsql_server(label).is_some();
        if let Some(script) = scripts.iter().find(|one| is_remote(&one.label)) {
            bail!(
                "{}: {:?} is on a libSQL server; run the SQL with that server's tools",
                script.setting(),
                script.label
            );
        }
        let labels = app
            .databases()
            .into_iter()
            .filter(|label| !is_remote(label));
        let databases = labels.map(|label| database(&config, label)).collect();
        self.warnings.extend(config.warnings);
        Ok(databases)
    }
}

fn database(config: &RuntimeConfig, label: &str) -> Store {
    Store {
        label: label.to_owned(),
        path: config.database_path(label),
    }
}
