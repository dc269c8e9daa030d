//! Turns `spec.runtimeConfig` into a `runtime-config.toml`.

use std::collections::{BTreeMap, BTreeSet};

use euston_spin::RuntimeConfig;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::app::{App, Problem, items, text};

/// The key of the file in a Secret.
pub(super) const KEY: &str = "runtime-config.toml";
/// The capacity of a Secret.
const BYTES_MAX: usize = 1 << 20;

/// A key of a Secret or a ConfigMap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reference<'a> {
    pub(super) is_secret: bool,
    pub(super) name: &'a str,
    pub(super) key: &'a str,
}

/// The runtime configuration of a SpinApp's pods.
#[derive(Debug)]
pub(super) struct Rendered {
    /// The Secret to mount, if any.
    pub(super) secret: Option<String>,
    /// The file, if the controller has to create that Secret.
    pub(super) generated: Option<String>,
    pub(super) buckets: Vec<String>,
}

/// The values that [`render`] needs.
pub(super) fn references<'a>(app: &App<'a>) -> BTreeSet<Reference<'a>> {
    if let Some(file) = user_file(app) {
        return [file].into();
    }
    let options = sections(app)
        .into_iter()
        .flat_map(|(_, section)| items(&section["options"]));
    options
        .filter_map(|option| Some(value_from(option)?.0))
        .collect()
}

/// The prefix of generated Secrets. A hash of the file follows, so that a change replaces the pods.
pub(super) fn secret_prefix(app: &App) -> String {
    format!("{}-runtime-config-", app.name)
}

pub(super) fn render<'a>(
    app: &App<'a>,
    values: &BTreeMap<Reference<'a>, String>,
) -> Result<Rendered, Problem> {
    let invalid = |message: String| Problem::new("InvalidRuntimeConfig", message);
    let buckets =
        |file: &str| RuntimeConfig::buckets(file).map_err(|error| invalid(error.to_string()));
    let lookup = |reference: Reference<'a>| {
        let Reference {
            is_secret,
            name,
            key,
        } = reference;
        let kind = if is_secret { "Secret" } else { "ConfigMap" };
        let missing = || {
            invalid(format!(
                "{kind} {name:?} does not exist or has no text under the key {key:?}"
            ))
        };
        values
            .get(&reference)
            .map(String::as_str)
            .ok_or_else(missing)
    };
    if let Some(file) = user_file(app) {
        return Ok(Rendered {
            secret: Some(file.name.to_owned()),
            generated: None,
            buckets: buckets(lookup(file)?)?,
        });
    }
    let mut file = String::new();
    for (header, section) in sections(app) {
        file += &format!("[{header}]\ntype = {}\n", quote(section["type"].as_str()));
        for option in items(&section["options"]) {
            let value = match value_from(option) {
                Some((reference, true)) if !values.contains_key(&reference) => continue,
                Some((reference, _)) => Some(lookup(reference)?),
                None => option["value"].as_str(),
            };
            file += &format!("{} = {}\n", quote(option["name"].as_str()), quote(value));
            if file.len() > BYTES_MAX {
                return Err(invalid(format!("the file exceeds {BYTES_MAX} bytes")));
            }
        }
    }
    let hash = Sha256::digest(format!("{}{file}", app.uid));
    Ok(Rendered {
        buckets: buckets(&file)?,
        secret: (!file.is_empty()).then(|| format!("{}{hash:.10x}", secret_prefix(app))),
        generated: (!file.is_empty()).then_some(file),
    })
}

/// Whether `loadFromSecret` overrides other settings.
pub(super) fn is_overridden(app: &App) -> bool {
    user_file(app).is_some() && !sections(app).is_empty()
}

fn user_file<'a>(app: &App<'a>) -> Option<Reference<'a>> {
    let name = text(&app.spec["runtimeConfig"]["loadFromSecret"])?;
    Some(Reference {
        is_secret: true,
        name,
        key: KEY,
    })
}

/// The TOML table headers, with the parts of the spec that fill them.
fn sections<'a>(app: &App<'a>) -> Vec<(String, &'a Value)> {
    let config = &app.spec["runtimeConfig"];
    let mut sections = Vec::new();
    for (field, table) in [
        ("keyValueStores", "key_value_store"),
        ("sqliteDatabases", "sqlite_database"),
    ] {
        for store in items(&config[field]) {
            sections.push((format!("{table}.{}", quote(store["name"].as_str())), store));
        }
    }
    sections.extend(
        config
            .get("llmCompute")
            .map(|llm| ("llm_compute".into(), llm)),
    );
    sections
}

/// An option's reference, and whether it is optional.
fn value_from(option: &Value) -> Option<(Reference<'_>, bool)> {
    let secret = option["valueFrom"].get("secretKeyRef");
    let selector = secret.or(option["valueFrom"].get("configMapKeyRef"))?;
    let reference = Reference {
        is_secret: secret.is_some(),
        name: selector["name"].as_str().unwrap_or_default(),
        key: selector["key"].as_str().unwrap_or_default(),
    };
    Some((reference, selector["optional"] == true))
}

/// A JSON string is a TOML string, except that TOML also requires DEL to be escaped.
fn quote(text: Option<&str>) -> String {
    json!(text.unwrap_or_default())
        .to_string()
        .replace('\x7f', "\\u007f")
}
