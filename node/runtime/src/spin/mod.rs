//! The components of a Spin application.
//!
//! [`config`] applies the pod's settings to the application. Each component then gets its own files and variables, and
//! the [`network`], [`stores`] and [`llm`] models that its manifest allows.

mod cgi;
mod config;
mod llm;
mod network;
mod redis_store;
mod stores;

use crate::backends::{BackendFactory, Backends};
use crate::capabilities::Confinement;
use crate::config::Process;
use crate::error::ConfigResult;
use crate::host::json_client::JsonClient;
use crate::host::resources::PodResources;
use crate::image::{ApplicationImage, ComponentImage};
use crate::plan::{ApplicationPlan, ComponentPlan};
use crate::triggers::http::Dispatcher;
use crate::triggers::{self, LOG_CONTEXT, TriggerContext};
use config::Config;
use euston_databases::libsql;
use euston_interfaces::policy::Capabilities;
use euston_sandbox::databases::{Databases, SqliteServices};
use euston_sandbox::llm::Llm;
use euston_sandbox::sockets::Sockets;
use euston_sandbox::{Blobstore, KeyValue, LogLevel, Mount, OutboundHttp, SharedEnv};
use euston_spin::{AllowedHosts, App, Component};
use llm::Models;
use network::{HostPolicy, RestrictedHttp, RestrictedSockets};
use std::sync::Arc;
use stores::Stores;

/// Applies the container's environment `env` and its runtime configuration to the manifest.
pub(crate) async fn plan(
    app: &App,
    image: &ApplicationImage,
    process: &Process,
    confinement: &Confinement,
    resources: &PodResources<'_>,
) -> ConfigResult<ApplicationPlan> {
    let env = &process.env;
    let runtime_config = config::read_runtime_config(resources.mounts.clone()).await?;
    let caller = &resources.network.caller;
    let is_pod_name = |name: &str| {
        let mut hosts = caller.hosts.iter();
        hosts.any(|(host, ip)| *ip == caller.ip && host.eq_ignore_ascii_case(name))
    };
    let mut config = Config::new(app, env, runtime_config.as_deref(), is_pod_name)?;
    triggers::command::retain_first(&mut config.app, &*resources.output)?;
    for warning in &config.warnings(&resources.mounts) {
        resources.output.log(LogLevel::Warn, LOG_CONTEXT, warning);
    }
    if config.has_redis_store() {
        let admitted = confinement.admit(Capabilities::DATABASES);
        admitted.map_err(|why| format!("a key-value store in Redis {why}"))?;
    }
    let tasks = triggers::plan(&TriggerContext {
        app: &config.app,
        variables: &config.variables,
        resources,
    })?;
    let dispatcher = Arc::new(Dispatcher::new(&config.app)?);
    let mut components = Vec::new();
    for component in &config.app.components {
        let planned = Factory::new(&config, component, image, resources)
            .and_then(|factory| factory.plan(env, &dispatcher));
        components.push(planned.map_err(|error| format!("component {:?}: {error}", component.id))?);
    }
    if let Some(command) = components.first_mut().filter(|_| image.is_command()) {
        command.process.args = triggers::command::arguments(&command.id, &process.args);
    }
    Ok(ApplicationPlan {
        cron: config.app.cron,
        components,
        dispatcher: Some(dispatcher),
        tasks,
        port: config.port,
    })
}

/// Creates what the manifest allows one component.
struct Factory<'a> {
    config: &'a Config,
    component: &'a Component,
    code: &'a ComponentImage,
    resources: &'a PodResources<'a>,
    policy: Arc<HostPolicy>,
}

impl<'a> Factory<'a> {
    fn new(
        config: &'a Config,
        component: &'a Component,
        image: &'a ApplicationImage,
        resources: &'a PodResources<'a>,
    ) -> ConfigResult<Self> {
        let code = image.components.iter().find(|code| code.id == component.id);
        let code = code.ok_or("it is not in the image")?;
        (config.app).check_exports(&component.id, &code.image.info().exports)?;
        let policy = Arc::new(HostPolicy {
            component: component.id.clone(),
            hosts: AllowedHosts::new(component, &config.variables)?,
            output: resources.output.clone(),
        });
        Ok(Self {
            config,
            component,
            code,
            resources,
            policy,
        })
    }

    fn plan(
        &self,
        env: &[(String, String)],
        dispatcher: &Arc<Dispatcher>,
    ) -> ConfigResult<ComponentPlan> {
        let variables = self.config.variables.of(self.component)?;
        let mut backends = Backends::build(self.resources.allowed, self)?;
        // Calls between components stay in the container, so they need no capability.
        backends.http = Arc::new(RestrictedHttp {
            policy: self.policy.clone(),
            http: backends.http,
            dispatcher: Arc::downgrade(dispatcher),
        });
        Ok(ComponentPlan {
            id: self.component.id.clone(),
            image: self.code.image.clone(),
            process: Process {
                args: Vec::new(),
                env: self.config.env(self.component, env),
                shared_env: SharedEnv::default(),
                settings: Arc::new(variables.clone()),
            },
            variables,
            gateway: cgi::gateway(
                &self.config.app,
                &self.component.id,
                self.resources.output.clone(),
            ),
            instance_memory_bytes: self.config.instance_memory_bytes,
            backends,
        })
    }
}

impl BackendFactory for Factory<'_> {
    /// [`Self::plan`] adds the manifest's restrictions.
    fn http(&self) -> Arc<dyn OutboundHttp> {
        self.resources.network.clone()
    }

    fn llm(&self) -> Option<Arc<dyn Llm>> {
        let (compute, output) = (
            self.config.runtime.llm.as_ref(),
            self.resources.output.clone(),
        );
        Some(Arc::new(Models::new(
            self.component,
            compute,
            self.http(),
            output,
        )))
    }

    fn sockets(&self) -> Arc<dyn Sockets> {
        Arc::new(RestrictedSockets {
            policy: self.policy.clone(),
            sockets: self.resources.network.clone(),
        })
    }

    fn key_value(&self) -> ConfigResult<Option<Arc<dyn KeyValue>>> {
        let stores = Stores::new(self.component, &self.config.runtime, self.resources)?;
        Ok(Some(Arc::new(stores)))
    }

    fn databases(&self) -> ConfigResult<Option<Arc<Databases>>> {
        let (mut labels, mut servers) = (Vec::new(), SqliteServices::new());
        for label in &self.component.databases {
            let Some(server) = self.config.runtime.libsql_server(label) else {
                labels.push((label.as_str(), self.config.runtime.database_path(label)));
                continue;
            };
            let client = Arc::new(JsonClient {
                http: self.resources.network.clone(),
                token: server.token.clone(),
            });
            servers.insert(
                label.clone(),
                Arc::new(libsql::Server::new(client, &server.url)),
            );
        }
        let policy = self.policy.clone();
        let allow = move |scheme: &str, host: &str, port| policy.hosts.allows(scheme, host, port);
        Ok(Some(self.resources.databases(
            Arc::new(allow),
            labels,
            servers,
            true,
        )?))
    }

    fn mounts(&self) -> Arc<[Mount]> {
        let files = self.code.files.clone().map(|host| Mount {
            host,
            guest: "/".to_owned(),
            read_only: true,
        });
        let volumes = self.config.volumes(self.component, &self.resources.mounts);
        files.into_iter().chain(volumes).collect()
    }

    fn blobstore(&self) -> ConfigResult<Option<Arc<Blobstore>>> {
        self.resources.blobstore(&self.code.image.info().imports)
    }
}
