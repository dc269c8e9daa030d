//! Checks the flags against the guest and decides what to run. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{anyhow, bail, ensure};
use euston_api::keyvalue::DEFAULT_BUCKET;
use euston_api::names;
use euston_interfaces::{Provider, uses};
use euston_spin::{
    AllowedHosts, App, ENV_LISTEN_ADDR, RuntimeConfig, Variables, variable_env_name,
};

use super::args::DeployArgs;
use super::data::{DEFAULT_LABEL, Data, Script, Store};

/// The key of the runtime configuration in the Secret.
pub(super) const CONFIG_KEY: &str = "runtime-config.toml";

#[derive(Clone, Copy)]
pub(super) enum Guest<'a> {
    Spin(&'a App),
    HttpHandler,
    Command,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    /// A Deployment with a Service.
    Http(u16),
    /// A Deployment with a Service, for a command that opens its own socket.
    Tcp(u16),
    /// A Deployment that only handles messages and cron events.
    Worker,
    /// A command that runs to completion.
    Job,
}

impl Workload {
    pub(super) fn port(self) -> Option<u16> {
        match self {
            Self::Http(port) | Self::Tcp(port) => Some(port),
            Self::Worker | Self::Job => None,
        }
    }
}

pub(super) struct Plan {
    pub(super) name: String,
    pub(super) repository: String,
    pub(super) image: String,
    pub(super) workload: Workload,
    pub(super) env: BTreeMap<String, String>,
    /// Environment variables and [`CONFIG_KEY`].
    pub(super) secrets: BTreeMap<String, String>,
    pub(super) buckets: BTreeSet<String>,
    /// Whether the guest can open one of them.
    pub(super) uses_buckets: bool,
    pub(super) data: Data,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    /// `imports` are those of all components.
    pub(super) fn new(
        args: &DeployArgs,
        (guest, imports): (Guest, &[String]),
        digest: &str,
        config: Option<String>,
        scripts: Vec<Script>,
    ) -> anyhow::Result<Self> {
        let name = args
            .name
            .clone()
            .map_or_else(|| default_name(&args.path, guest), Ok)?;
        let variables = args
            .variable
            .iter()
            .map(|(name, value)| (variable_env_name(name), value.clone()));
        let repository = args.repository.clone().unwrap_or_else(|| name.clone());
        let mut plan = Self {
            image: format!("{repository}@{digest}"),
            repository,
            name,
            workload: workload(args, guest)?,
            env: args.env.iter().cloned().chain(variables).collect(),
            secrets: BTreeMap::new(),
            buckets: BTreeSet::new(),
            uses_buckets: false,
            data: Data::default(),
            warnings: Vec::new(),
        };
        let mut stores = Vec::new();
        if let Guest::Spin(app) = guest {
            ensure!(
                args.args.is_empty() || !app.command.is_empty(),
                "a Spin application takes no arguments without a command trigger"
            );
            ensure!(
                args.bucket.is_empty(),
                "--bucket does not apply to a Spin application; set key_value_stores in spin.toml"
            );
            plan.spin_variables(args, app)?;
            stores = plan.spin_stores(app, config, &scripts)?;
        } else {
            ensure!(
                config.is_none(),
                "--runtime-config-file requires a Spin application"
            );
            plan.buckets.insert(DEFAULT_BUCKET.to_owned());
            plan.buckets.extend(args.bucket.iter().cloned());
            if uses(imports, Provider::Sqlite) {
                stores.push(database(&RuntimeConfig::default(), DEFAULT_LABEL));
            }
        }
        plan.uses_buckets = !plan.buckets.is_empty()
            && (matches!(guest, Guest::Spin(_)) || uses(imports, Provider::KeyValue));
        if args.bucket_scope.is_some() && !plan.uses_buckets {
            plan.warnings
                .push("--bucket-scope has no effect: the guest uses no bucket".to_owned());
        }
        stores.extend(uses(imports, Provider::Blobstore).then(Store::blobs));
        plan.data = Data::new(args, &plan.name, &stores, scripts)?;
        plan.warnings.append(&mut plan.data.warnings);
        Ok(plan)
    }

    fn spin_variables(&mut self, args: &DeployArgs, app: &App) -> anyhow::Result<()> {
        if let Some((name, _)) = args
            .variable
            .iter()
            .find(|(name, _)| !app.variables.contains_key(name))
        {
            bail!(
                "--variable {name}: the application declares only {:?}",
                app.variables.keys()
            );
        }
        let variables = Variables::resolve(app, |name| self.env.get(name).cloned())
            .map_err(|error| anyhow!("{error}; use --variable NAME=VALUE"))?;
        for component in &app.components {
            AllowedHosts::new(component, &variables)?;
        }
        for (name, _) in app.variables.iter().filter(|(_, variable)| variable.secret) {
            for name in [variable_env_name(name), name.to_ascii_uppercase()] {
                self.secrets.extend(self.env.remove_entry(&name));
            }
        }
        if let Some(port) = self.workload.port() {
            let given = self
                .env
                .insert(ENV_LISTEN_ADDR.into(), format!("0.0.0.0:{port}"));
            ensure!(given.is_none(), "use --port instead of {ENV_LISTEN_ADDR}");
        }
        Ok(())
    }

    /// Returns the SQLite databases that are not on a libSQL server.
    fn spin_stores(
        &mut self,
        app: &App,
        file: Option<String>,
        scripts: &[Script],
    ) -> anyhow::Result<Vec<Store>> {
        let config = RuntimeConfig::parse(file.as_deref().unwrap_or_default(), app)?;
        self.secrets
            .extend(file.map(|text| (CONFIG_KEY.to_owned(), text)));
        let stores = app.key_value_stores().into_iter();
        self.buckets
            .extend(stores.filter_map(|label| config.key_value_store(label).bucket()));
        let is_remote = |label: &str| config.libsql_server(label).is_some();
        if let Some(Script { label, .. }) = scripts.iter().find(|one| is_remote(&one.label)) {
            bail!(
                "--sqlite: {label:?} is on a libSQL server; run the SQL with that server's tools"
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

fn workload(args: &DeployArgs, guest: Guest) -> anyhow::Result<Workload> {
    let workload = match guest {
        Guest::Spin(app) if !app.command.is_empty() => Workload::Job,
        Guest::Spin(app) if !app.trigger_types().contains(&euston_spin::HTTP) => Workload::Worker,
        Guest::Spin(_) | Guest::HttpHandler => Workload::Http(args.port.unwrap_or(80)),
        Guest::Command => args.port.map_or(Workload::Job, Workload::Tcp),
    };
    ensure!(
        workload.port().is_some() || args.port.or(args.node_port).is_none(),
        "the guest has no port to expose; it must handle HTTP, or be a command with --port"
    );
    ensure!(
        args.sandbox_requests.is_none() || matches!(workload, Workload::Http(_)),
        "--sandbox-requests requires a guest that handles HTTP requests"
    );
    let can_wake = match guest {
        Guest::Spin(app) => !app.needs_pod(),
        _ => matches!(workload, Workload::Http(_)),
    };
    ensure!(
        args.scale_to_zero.is_none() || can_wake,
        "--scale-to-zero requires a guest that handles only HTTP requests and cron events"
    );
    Ok(workload)
}

fn default_name(path: &Path, guest: Guest) -> anyhow::Result<String> {
    let original = match guest {
        Guest::Spin(app) => app.name.as_str().into(),
        _ => path.file_stem().unwrap_or_default().to_string_lossy(),
    };
    let words = original.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let name = words.join("-").to_ascii_lowercase();
    ensure!(
        names::dns1035_label(&name).is_empty(),
        "cannot derive a workload name from {original:?}; use --name"
    );
    Ok(name)
}
