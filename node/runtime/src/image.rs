//! The code of an application: its compiled components, and what they and their triggers require.

use crate::site::Site;
use bytes::Bytes;
use euston_interfaces::policy::Capabilities;
use euston_interfaces::{Export, Provider, Scope, uses};
use euston_sandbox::{Dependency, HostDir, Image, Inherit};
use euston_spin::{App, COMMAND, Component, Content, HTTP, TriggerType};
use std::sync::Arc;

/// The handler of `wasmcloud:messaging`. Its pod's annotations configure it, so no manifest declares it.
const MESSAGING: TriggerType = TriggerType {
    name: "messaging",
    description: "a message handler",
    export: Export::MESSAGING,
    capabilities: Capabilities::EVENTS,
    needs_pod: true,
};

/// An application that is ready to start. Containers of the same image can share it.
pub struct ApplicationImage {
    /// Empty if a manifest has only static responses.
    pub(crate) components: Vec<ComponentImage>,
    pub(crate) triggers: Vec<TriggerType>,
    /// Restricts each component. Without one, the only component gets all that the pod has.
    pub(crate) manifest: Option<Box<App>>,
    pub(crate) site: Option<Arc<Site>>,
}

/// One compiled component.
pub struct ComponentImage {
    /// Its ID in the manifest; empty without one.
    pub id: String,
    /// Composed with its dependencies.
    pub image: Arc<Image>,
    /// The guest's `/`. All pods share it, so it is mounted read-only.
    pub files: Option<HostDir>,
}

impl ApplicationImage {
    /// A plain component or module. One that is both a handler and a command runs as a command only if
    /// `prefer_command`.
    pub fn standalone(image: Arc<Image>, prefer_command: bool) -> Self {
        let entries = image.entries();
        let subscribes = MESSAGING.export.is_in(&image.info().exports);
        let handlers = [
            entries.http.then_some(HTTP),
            subscribes.then_some(MESSAGING),
        ];
        let mut triggers: Vec<_> = handlers.into_iter().flatten().collect();
        if triggers.is_empty() || prefer_command && entries.command {
            triggers = vec![COMMAND];
        }
        Self {
            triggers,
            components: vec![ComponentImage {
                id: String::new(),
                image,
                files: None,
            }],
            manifest: None,
            site: None,
        }
    }

    /// Has the node serve these files before it calls the HTTP handler.
    #[doc(hidden)]
    #[must_use]
    pub fn with_site(mut self, site: Option<Site>) -> Self {
        self.site = site.map(Arc::new);
        self
    }

    /// A Spin application with the code of each of its components.
    pub fn spin(app: App, components: Vec<ComponentImage>) -> Self {
        Self {
            components,
            triggers: app.trigger_types(),
            manifest: Some(Box::new(app)),
            site: None,
        }
    }

    /// Whether it is a Spin application.
    pub fn has_manifest(&self) -> bool {
        self.manifest.is_some()
    }

    /// Whether it runs once and exits. Any other application waits for events until it is stopped.
    pub fn is_command(&self) -> bool {
        self.triggers.contains(&COMMAND)
    }

    /// Whether its guest runs from the container's start, and can end it: a command, or a resident server.
    pub fn runs_at_start(&self) -> bool {
        self.is_command()
            || self
                .components
                .iter()
                .any(|one| one.image.info().is_resident())
    }

    /// Turns a container's `command` and `args` into the arguments of its program.
    pub fn complete_command(&self, command: &mut Vec<String>) {
        if let [only] = &self.components[..] {
            only.image.info().complete_command(command);
        }
    }

    /// Whether it has a handler for HTTP requests.
    pub(crate) fn serves_http(&self) -> bool {
        self.triggers.contains(&HTTP)
    }

    /// Whether it has a handler for `wasmcloud:messaging`.
    pub(crate) fn subscribes(&self) -> bool {
        self.triggers.contains(&MESSAGING)
    }

    /// The capabilities of all components with their dependencies, and of the triggers.
    pub fn capabilities(&self) -> Capabilities {
        let imported = Capabilities::of_imports(self.imports().flatten());
        let triggers = self.triggers.iter();
        triggers.fold(imported, |all, trigger| all | trigger.capabilities)
    }

    /// Whether a guest, or the host on its behalf, opens files of the container. A manifest's runtime configuration is one.
    pub fn opens_files(&self) -> bool {
        let opens = |component: &ComponentImage| {
            let info = component.image.info();
            info.opens_files() || stores_files(&info.imports)
        };
        self.manifest.is_some() || self.components.iter().any(opens)
    }

    /// Whether it reads [`Process::settings`](crate::Process::settings). A manifest's components read its variables instead.
    pub fn reads_settings(&self) -> bool {
        self.manifest.is_none() && (self.uses(Provider::Config) || self.uses(Provider::Secrets))
    }

    /// What a warm standby of it needs from its pod. `is_replicated` is [`crate::Application::is_replicated`].
    pub fn standby_needs(&self, is_replicated: bool) -> StandbyNeeds {
        if self.runs_at_start() || self.triggers.iter().any(|trigger| trigger.needs_pod) {
            return StandbyNeeds::Pod;
        }
        let needs = match &self.manifest {
            // Some SDKs import SQLite whether or not the manifest allows a database.
            Some(app) if app.databases().is_empty() && !self.uses(Provider::Blobstore) => {
                StandbyNeeds::Grant
            }
            Some(_) => StandbyNeeds::Pod,
            None => {
                (self.imports().map(StandbyNeeds::of_imports)).fold(StandbyNeeds::Nothing, Ord::max)
            }
        };
        match is_replicated {
            true => needs.min(StandbyNeeds::Grant),
            false => needs,
        }
    }

    fn imports(&self) -> impl Iterator<Item = &[String]> {
        let components = self.components.iter();
        components.map(|component| &component.image.info().imports[..])
    }

    fn uses(&self, provider: Provider) -> bool {
        self.imports().any(|imports| uses(imports, provider))
    }
}

/// Whether the host keeps files in the container's mounts for one of these imports.
fn stores_files(imports: &[String]) -> bool {
    uses(imports, Provider::Sqlite) || uses(imports, Provider::Blobstore)
}

/// What a warm standby needs from its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StandbyNeeds {
    /// Its code and its variables.
    Nothing,
    /// Also its address, which other pods see.
    Address,
    /// Its address, configuration, buckets and token.
    Grant,
    /// State or a trigger that a standby cannot keep, so only a pod can serve.
    Pod,
}

impl StandbyNeeds {
    /// For a component without a manifest.
    pub fn of_imports(imports: &[String]) -> Self {
        let scope =
            |import: &String| euston_interfaces::find(import).map_or(Scope::Pod, |row| row.scope);
        match imports.iter().map(scope).max() {
            None | Some(Scope::Sandbox) => Self::Nothing,
            Some(Scope::Network) => Self::Address,
            // What a standby stored there would be invisible to the next pod.
            Some(Scope::Pod) if stores_files(imports) => Self::Pod,
            Some(Scope::Pod) => Self::Grant,
        }
    }
}

/// The binary that a node runs for a Spin component: its source, composed with its dependencies and middleware.
/// `read` returns a binary's bytes. Blocks.
///
/// # Errors
/// When a binary cannot be read, or a dependency does not match the component's imports.
pub fn compose_spin_component(
    component: &Component,
    read: impl Fn(&Content) -> std::io::Result<Bytes>,
) -> Result<Bytes, String> {
    let read = |source: &Content| read(source).map_err(|e| e.to_string());
    let mut wasm = read(&component.source)?;
    let convert = |name: &str, dependency: &euston_spin::Dependency| {
        Ok::<_, String>(Dependency {
            name: name.to_owned(),
            wasm: read(&dependency.source)?,
            export: dependency.export.clone(),
            inherit: match &dependency.inherit {
                euston_spin::Inherit::All => Inherit::All,
                euston_spin::Inherit::Only(fields) => Inherit::Only(fields.clone()),
            },
        })
    };
    if !component.dependencies.is_empty() {
        let dependencies = (component.dependencies.iter()).map(|(name, one)| convert(name, one));
        let dependencies = dependencies.collect::<Result<Vec<_>, _>>()?;
        wasm = euston_sandbox::compose(&wasm, &dependencies).map_err(|e| e.to_string())?;
    }
    let middleware = component.middleware.iter().map(|one| convert("", one));
    let middleware = middleware.collect::<Result<Vec<_>, _>>()?;
    euston_sandbox::compose_middleware(wasm, &middleware).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spin(trigger_type: &str, config: Value) -> ApplicationImage {
        let app = json!({
            "spin_lock_version": 1,
            "triggers": [{"id": "t", "trigger_type": trigger_type, "trigger_config": config}],
            "components": [{"id": "c", "source": {"inline": ""}}],
        });
        ApplicationImage::spin(
            App::from_json(app.to_string().as_bytes()).unwrap(),
            Vec::new(),
        )
    }

    #[test]
    fn triggers_add_their_capabilities_and_can_rule_out_a_standby() {
        let http = spin("http", json!({"component": "c", "route": "/"}));
        let redis = spin(
            "redis",
            json!({"component": "c", "address": "redis://a", "channel": "b"}),
        );
        let plain = ApplicationImage::standalone(Arc::new(Image::empty()), true);
        for (image, capabilities, needs) in [
            (http, Capabilities::NONE, StandbyNeeds::Grant),
            (redis, Capabilities::DATABASES, StandbyNeeds::Pod),
            (plain, Capabilities::NONE, StandbyNeeds::Nothing),
        ] {
            assert_eq!(
                (image.capabilities(), image.standby_needs(false)),
                (capabilities, needs)
            );
            assert!(!image.is_command());
        }
    }

    #[test]
    fn only_a_replicated_database_allows_a_standby() {
        let app = json!({
            "spin_lock_version": 1,
            "triggers": [{"id": "t", "trigger_type": "http", "trigger_config": {"component": "c", "route": "/"}}],
            "components": [{"id": "c", "source": {"inline": ""}, "metadata": {"databases": ["default"]}}],
        });
        let app = App::from_json(app.to_string().as_bytes()).unwrap();
        let image = ApplicationImage::spin(app, Vec::new());
        assert_eq!(image.standby_needs(false), StandbyNeeds::Pod);
        assert_eq!(image.standby_needs(true), StandbyNeeds::Grant);
    }
}
