//! The model of an application.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::content::Content;

/// A Spin application that this host can run.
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

/// Maps a route to a handler.
#[derive(Debug, Clone, PartialEq)]
pub struct HttpTrigger {
    /// The trigger's ID.
    pub id: String,
    /// The route pattern, or `None` for a private endpoint, which is reachable only as `ID.spin.internal`.
    pub route: Option<String>,
    /// What produces the response.
    pub handler: Handler,
}

/// The target of a route.
#[derive(Debug, Clone, PartialEq)]
pub enum Handler {
    /// The component with this ID.
    Component(String),
    /// A response that the host sends itself.
    Static(StaticResponse),
}

impl Handler {
    /// The component's ID, unless the response is static.
    pub fn component(&self) -> Option<&str> {
        match self {
            Self::Component(id) => Some(id),
            Self::Static(_) => None,
        }
    }
}

/// A fixed HTTP response.
#[derive(Debug, Clone, PartialEq)]
pub struct StaticResponse {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// Invokes a component for each message on a Redis channel.
#[derive(Debug, Clone, PartialEq)]
pub struct RedisTrigger {
    /// The trigger's ID.
    pub id: String,
    /// The component's ID.
    pub component: String,
    /// The server's URL, as a template. The application's default is already applied.
    pub address: String,
    /// The channel, as a template.
    pub channel: String,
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
    /// Permitted network destinations, as templates.
    pub allowed_outbound_hosts: Vec<String>,
    /// Labels of the permitted key-value stores.
    pub key_value_stores: Vec<String>,
    /// Labels of the permitted SQLite databases.
    pub databases: Vec<String>,
    /// Names of the permitted language models.
    pub ai_models: Vec<String>,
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
        let http = self.http.iter().filter_map(|t| t.handler.component());
        let redis = self.redis.iter().map(|t| t.component.as_str());
        http.chain(redis).map(str::to_owned).collect()
    }

    /// Every string in which variables are expanded.
    pub(crate) fn templates(&self) -> impl Iterator<Item = &String> {
        (self.components.iter())
            .flat_map(|c| c.config.values().chain(&c.allowed_outbound_hosts))
            .chain(self.redis.iter().flat_map(|t| [&t.address, &t.channel]))
    }
}
