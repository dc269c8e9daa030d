//! The model of an application.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::content::Content;
use crate::triggers::{CommandTrigger, CronTrigger, HttpTrigger, MqttTrigger, RedisTrigger};

/// A Spin application that this host can run. [`App::triggers`] lists the triggers of all types.
#[derive(Debug, Clone, PartialEq)]
pub struct App {
    /// The application's name; may be empty.
    pub name: String,
    /// The application's version; may be empty.
    pub version: String,
    /// The variables that templates can refer to.
    pub variables: BTreeMap<String, Variable>,
    /// The prefix of all routes; `/` unless an older application sets it.
    pub base: String,
    /// HTTP triggers, in declaration order.
    pub http: Vec<HttpTrigger>,
    /// Redis triggers, in declaration order.
    pub redis: Vec<RedisTrigger>,
    /// MQTT triggers, in declaration order.
    pub mqtt: Vec<MqttTrigger>,
    /// Cron triggers, in declaration order.
    pub cron: Vec<CronTrigger>,
    /// Command triggers, in declaration order. An application that has one has no other type.
    pub command: Vec<CommandTrigger>,
    /// The components that triggers invoke. Empty if there are only static responses.
    pub components: Vec<Component>,
}

/// The declaration of an application variable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Variable {
    /// The variable is required if it has no default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    /// Whether the value is sensitive.
    #[serde(default)]
    pub secret: bool,
}

/// A Wasm binary with its configuration and permissions.
#[derive(Debug, Clone, PartialEq)]
pub struct Component {
    /// Unique in the application; only ASCII letters, digits, `-` and `_`.
    pub id: String,
    /// The Wasm binary.
    pub source: Content,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// The variables that the guest can read, as templates.
    pub config: BTreeMap<String, String>,
    /// The guest's files. No path equals another or is a parent of another.
    pub files: Vec<File>,
    /// The components that satisfy imports, by import or package name.
    pub dependencies: BTreeMap<String, Dependency>,
    /// The components that an HTTP request passes before it reaches this one, outermost first.
    pub middleware: Vec<Dependency>,
    /// Permitted network destinations, as templates.
    pub allowed_outbound_hosts: Vec<String>,
    /// Labels of the permitted key-value stores.
    pub key_value_stores: Vec<String>,
    /// Labels of the permitted SQLite databases.
    pub databases: Vec<String>,
    /// Names of the permitted language models.
    pub ai_models: Vec<String>,
}

impl Component {
    /// All that is composed with it: its dependencies, and then its middleware.
    pub fn parts(&self) -> impl Iterator<Item = &Dependency> {
        self.dependencies.values().chain(&self.middleware)
    }
}

/// A file of a component.
#[derive(Debug, Clone, PartialEq)]
pub struct File {
    /// Relative to the guest's root, without empty, `.` or `..` segments.
    pub path: String,
    /// The contents.
    pub content: Content,
}

/// A component that is composed into another.
#[derive(Debug, Clone, PartialEq)]
pub struct Dependency {
    /// The Wasm binary.
    pub source: Content,
    /// The export to use, if its name differs from the import's.
    pub export: Option<String>,
    /// The permissions that it shares with the importing component.
    pub inherit: Inherit,
}

/// The permissions that a dependency inherits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Inherit {
    /// All permissions.
    All,
    /// Those granted by the named manifest fields, such as `allowed_outbound_hosts`.
    #[serde(rename = "Some")]
    Only(Vec<String>),
}

impl Default for Inherit {
    fn default() -> Self {
        Self::Only(Vec::new())
    }
}

impl App {
    /// An application without triggers and components.
    pub(crate) fn new(
        name: String,
        version: String,
        variables: BTreeMap<String, Variable>,
    ) -> Self {
        Self {
            name,
            version,
            variables,
            base: "/".to_owned(),
            http: Vec::new(),
            redis: Vec::new(),
            mqtt: Vec::new(),
            cron: Vec::new(),
            command: Vec::new(),
            components: Vec::new(),
        }
    }

    /// The component with this ID.
    pub fn component(&self, id: &str) -> Option<&Component> {
        self.components.iter().find(|component| component.id == id)
    }

    /// Labels of the key-value stores that any component may open.
    pub fn key_value_stores(&self) -> BTreeSet<&str> {
        let labels = self.components.iter().flat_map(|c| &c.key_value_stores);
        labels.map(String::as_str).collect()
    }

    /// Labels of the SQLite databases that any component may open.
    pub fn databases(&self) -> BTreeSet<&str> {
        let labels = self.components.iter().flat_map(|c| &c.databases);
        labels.map(String::as_str).collect()
    }

    /// The JSON body of `/.well-known/spin/info`.
    pub fn info(&self) -> Vec<u8> {
        let mut info = json!({"name": self.name});
        if !self.version.is_empty() {
            info["version"] = json!(self.version);
        }
        info.to_string().into_bytes()
    }

    /// IDs of the components that triggers refer to.
    pub(crate) fn triggered(&self) -> BTreeSet<String> {
        let ids = self.triggers().into_iter().filter_map(|t| t.component());
        ids.map(str::to_owned).collect()
    }

    /// Every string in which variables are expanded.
    pub(crate) fn templates(&self) -> impl Iterator<Item = &String> {
        (self.components.iter())
            .flat_map(|c| c.config.values().chain(&c.allowed_outbound_hosts))
            .chain(self.triggers().into_iter().flat_map(|t| t.templates()))
    }
}
