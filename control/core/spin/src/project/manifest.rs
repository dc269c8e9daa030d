//! The schema of `spin.toml`. Version 1 is converted to version 2.
//!
//! Fields with a leading underscore are documentation, or instructions for `spin build` and other tools.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};

use crate::error::{Context, Result, fail, parse_toml};

pub(super) type Table = Map<String, Value>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Manifest {
    #[serde(rename = "spin_manifest_version")]
    _version: IgnoredAny,
    pub(super) application: Application,
    #[serde(default)]
    pub(super) variables: BTreeMap<String, Variable>,
    #[serde(default)]
    pub(super) trigger: BTreeMap<String, Vec<Table>>,
    #[serde(default)]
    pub(super) component: BTreeMap<String, Component>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Application {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) trigger: Table,
    #[serde(rename = "description")]
    _description: IgnoredAny,
    #[serde(rename = "authors")]
    _authors: IgnoredAny,
    #[serde(rename = "targets")]
    _targets: IgnoredAny,
    #[serde(rename = "tool")]
    _tool: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Variable {
    pub(super) required: bool,
    pub(super) default: Option<String>,
    pub(super) secret: bool,
    #[serde(rename = "description")]
    _description: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Component {
    /// A path, or a table that describes a remote source.
    pub(super) source: Value,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) files: Vec<Mount>,
    pub(super) exclude_files: Vec<String>,
    pub(super) allowed_http_hosts: Vec<String>,
    pub(super) allowed_outbound_hosts: Vec<String>,
    pub(super) key_value_stores: Vec<String>,
    pub(super) sqlite_databases: Vec<String>,
    pub(super) ai_models: Vec<String>,
    pub(super) dependencies: Table,
    pub(super) dependencies_inherit_configuration: Option<bool>,
    #[serde(rename = "description")]
    _description: IgnoredAny,
    #[serde(rename = "build")]
    _build: IgnoredAny,
    #[serde(rename = "profile")]
    _profile: IgnoredAny,
    #[serde(rename = "targets")]
    _targets: IgnoredAny,
    #[serde(rename = "tool")]
    _tool: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected a pattern or { source, destination }"
)]
pub(super) enum Mount {
    Pattern(String),
    Placement { source: String, destination: String },
}

impl Manifest {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut table: Table = parse_toml(text)?;
        match (table.remove("spin_manifest_version")).or_else(|| table.remove("spin_version")) {
            // Parsed again, so that errors have line numbers.
            Some(version) if version == 2 => parse_toml(text),
            Some(version) if version == "1" => {
                Self::deserialize(upgrade(table)?).at("version 1 manifest")
            }
            _ => fail!("spin_manifest_version must be 2 or \"1\""),
        }
    }
}

/// Removes an optional field from a table.
pub(super) fn take<T: serde::de::DeserializeOwned>(
    table: &mut Table,
    name: &str,
) -> Result<Option<T>> {
    table.remove(name).map(T::deserialize).transpose().at(name)
}

fn upgrade(mut application: Table) -> Result<Value> {
    let variables: Table = take(&mut application, "variables")?.unwrap_or_default();
    let mut settings: Table = take(&mut application, "trigger")?.unwrap_or_default();
    let Some(kind) = take::<String>(&mut settings, "type")? else {
        fail!("trigger.type is required");
    };
    application.insert("trigger".into(), json!({&kind: settings}));
    let (mut triggers, mut components) = (Vec::new(), Table::new());
    for mut component in take::<Vec<Table>>(&mut application, "component")?.unwrap_or_default() {
        let Some(id) = take::<String>(&mut component, "id")? else {
            fail!("a component has no id");
        };
        let id = id.replace('_', "-").to_ascii_lowercase();
        let mut trigger: Table = take(&mut component, "trigger")?.unwrap_or_default();
        trigger.insert("component".into(), json!(id));
        triggers.push(trigger);
        if let Some(config) = component.remove("config") {
            component.insert("variables".into(), config);
        }
        // Version 1 restricts database connections only if it has this field.
        let databases = ["mysql", "postgres", "redis"].map(|scheme| format!("{scheme}://*:*"));
        component
            .entry("allowed_outbound_hosts")
            .or_insert(json!(databases));
        if components.insert(id.clone(), component.into()).is_some() {
            fail!("component {id:?} is defined twice");
        }
    }
    Ok(json!({
        "spin_manifest_version": 2,
        "application": application,
        "variables": variables,
        "trigger": {kind: triggers},
        "component": components,
    }))
}
