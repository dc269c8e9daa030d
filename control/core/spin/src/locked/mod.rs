//! The locked application: the JSON document in which an image describes a Spin application.
//!
//! Readers of this format skip unknown fields unless `must_understand` lists them.

#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::app::{App, Component, Dependency, File, Inherit, Variable};
use crate::content::{Content, digest_of, guest_path, parse_digest};
use crate::error::{Context, Result, fail};
use crate::hosts::from_http_hosts;
use crate::triggers::TriggerParser;

/// The name of a kind of trigger dependency, and of the host feature that it requires.
const MIDDLEWARE: &str = "middleware";

#[derive(Deserialize)]
struct LockedApp {
    spin_lock_version: u64,
    #[serde(default)]
    must_understand: Vec<String>,
    #[serde(default)]
    host_requirements: Map<String, Value>,
    #[serde(default)]
    metadata: AppMetadata,
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    triggers: Vec<LockedTrigger>,
    components: Vec<LockedComponent>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AppMetadata {
    name: String,
    version: String,
    /// Application-wide settings by trigger type.
    triggers: Map<String, Value>,
    /// The older form of `triggers`, for a single type.
    trigger: Map<String, Value>,
}

#[derive(Deserialize)]
struct LockedTrigger {
    id: String,
    trigger_type: String,
    trigger_config: Value,
    #[serde(default)]
    trigger_dependencies: BTreeMap<String, Vec<Value>>,
}

#[derive(Deserialize)]
struct LockedComponent {
    id: String,
    source: LockedContent,
    #[serde(default)]
    metadata: Permissions,
    #[serde(default)]
    env: BTreeMap<String, String>,
    #[serde(default)]
    config: BTreeMap<String, String>,
    #[serde(default)]
    files: Vec<LockedContent>,
    #[serde(default)]
    dependencies: BTreeMap<String, LockedDependency>,
    #[serde(default)]
    trigger_dependencies: BTreeMap<String, Vec<LockedDependency>>,
    #[serde(default)]
    host_requirements: Map<String, Value>,
}

/// Each list may be absent or null.
#[derive(Default, Deserialize)]
struct Permissions {
    allowed_outbound_hosts: Option<Vec<String>>,
    allowed_http_hosts: Option<Vec<String>>,
    key_value_stores: Option<Vec<String>>,
    databases: Option<Vec<String>>,
    ai_models: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct LockedDependency {
    source: LockedContent,
    export: Option<String>,
    #[serde(default)]
    inherit: Inherit,
}

#[derive(Deserialize)]
struct LockedContent {
    /// Only files have a path.
    #[serde(default)]
    path: String,
    digest: Option<String>,
    inline: Option<String>,
}

impl App {
    /// Parses and validates a locked application.
    ///
    /// # Errors
    /// If it is malformed or inconsistent, or requires a feature that this host does not have.
    pub fn from_json(json: &[u8]) -> Result<Self> {
        let locked: LockedApp = serde_json::from_slice(json).at("invalid locked application")?;
        if locked.spin_lock_version > 1 {
            fail!(
                "spin_lock_version {} is not supported; expected 0 or 1",
                locked.spin_lock_version
            );
        }
        for field in &locked.must_understand {
            if !matches!(
                field.as_str(),
                "host_requirements" | "component_host_requirements"
            ) {
                fail!("must_understand lists {field:?}, which is not supported");
            }
        }
        check_requirements(&locked.host_requirements)?;
        let mut metadata = locked.metadata;
        if let Some(Value::String(kind)) = metadata.trigger.remove("type") {
            metadata
                .triggers
                .entry(kind)
                .or_insert(metadata.trigger.into());
        }
        let mut app = Self::new(metadata.name, metadata.version, locked.variables);
        let mut triggers = TriggerParser::new(&mut app, &metadata.triggers)?;
        for trigger in locked.triggers {
            // Spin moves them to the component. Skipping them could skip authentication.
            if (trigger.trigger_dependencies.values()).any(|list| !list.is_empty()) {
                fail!("trigger_dependencies must be set on the component");
            }
            triggers.add(&trigger.id, &trigger.trigger_type, trigger.trigger_config)?;
        }
        let components = locked.components.into_iter().map(|component| {
            let place = format!("component {:?}", component.id);
            component.convert().at(place)
        });
        app.components = components.collect::<Result<_>>()?;
        app.validated()
    }
}

fn check_requirements(requirements: &Map<String, Value>) -> Result<()> {
    for (feature, level) in requirements {
        if !["local_service_chaining", MIDDLEWARE].contains(&feature.as_str())
            && level != "optional"
        {
            fail!("the required host feature {feature:?} is not supported");
        }
    }
    Ok(())
}

/// The middleware in a table of trigger dependencies, which may have no other kind.
pub(crate) fn only_middleware<T>(mut dependencies: BTreeMap<String, Vec<T>>) -> Result<Vec<T>> {
    let middleware = dependencies.remove(MIDDLEWARE).unwrap_or_default();
    match dependencies.iter().find(|(_, list)| !list.is_empty()) {
        Some((kind, _)) => fail!("unknown trigger dependency {kind:?}, expected {MIDDLEWARE:?}"),
        None => Ok(middleware),
    }
}

impl LockedDependency {
    fn convert(self) -> Result<Dependency> {
        Ok(Dependency {
            source: self.source.convert()?,
            export: self.export,
            inherit: self.inherit,
        })
    }
}

impl LockedComponent {
    fn convert(self) -> Result<Component> {
        check_requirements(&self.host_requirements)?;
        let middleware = only_middleware(self.trigger_dependencies)?.into_iter();
        let middleware = middleware.map(|locked| locked.convert().at(MIDDLEWARE));
        let permissions = self.metadata;
        let mut hosts = permissions.allowed_outbound_hosts.unwrap_or_default();
        hosts.extend(from_http_hosts(
            &permissions.allowed_http_hosts.unwrap_or_default(),
        )?);
        let files = self.files.iter().map(|file| {
            let path = guest_path(&file.path)?;
            let content = file.convert().at(format_args!("file {path:?}"))?;
            Ok(File { path, content })
        });
        let dependencies = self.dependencies.into_iter().map(|(name, locked)| {
            let dependency = locked.convert().at(format_args!("dependency {name:?}"))?;
            Ok((name, dependency))
        });
        Ok(Component {
            id: self.id,
            source: self.source.convert().at("source")?,
            env: self.env,
            config: self.config,
            files: files.collect::<Result<_>>()?,
            dependencies: dependencies.collect::<Result<_>>()?,
            middleware: middleware.collect::<Result<_>>()?,
            allowed_outbound_hosts: hosts,
            key_value_stores: permissions.key_value_stores.unwrap_or_default(),
            databases: permissions.databases.unwrap_or_default(),
            ai_models: permissions.ai_models.unwrap_or_default(),
        })
    }
}

impl LockedContent {
    fn convert(&self) -> Result<Content> {
        let decode = |text: &str| BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
        let inline = self
            .inline
            .as_deref()
            .map(decode)
            .transpose()
            .at("invalid base64")?;
        let stated = self.digest.as_deref().map(parse_digest).transpose()?;
        let digest = match (stated, inline.as_deref().map(digest_of)) {
            (Some(stated), Some(actual)) if stated != actual => {
                fail!("inline content does not match {stated}")
            }
            (Some(digest), _) | (None, Some(digest)) => digest,
            (None, None) => fail!("a digest or inline content is required"),
        };
        Ok(Content {
            digest,
            inline: inline.map(Into::into),
        })
    }
}
