//! Converts a manifest to an application, reading the files that it refers to.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;

use super::directory::Directory;
use super::manifest::{self, Manifest, Table, take};
use super::middleware::{self, Pipeline};
use super::{Download, Project, mounts};
use crate::app::{App, Component, Dependency, File, Inherit, Variable};
use crate::content::{Content, digest_of, parse_digest};
use crate::error::{Context, Error, Result, fail};
use crate::hosts::from_http_hosts;
use crate::locked::only_middleware;
use crate::router::WELL_KNOWN_PREFIX;
use crate::triggers::{HTTP, TriggerParser};

const MANIFEST_BYTES_MAX: u64 = 1 << 20;
/// A project is held in memory.
const PROJECT_BYTES_MAX: u64 = 1 << 30;
/// Files up to this size are embedded in the application, as `spin registry push` does.
const INLINE_BYTES_MAX: usize = 128;
const NO_PACKAGES: &str = "package registries are not supported; download the package with `wkg get` and refer to its path";

pub(super) fn utf8(bytes: &[u8]) -> std::result::Result<String, String> {
    String::from_utf8(bytes.to_vec()).map_err(|why| format!("the manifest must be UTF-8: {why}"))
}

pub(super) fn load(
    mut directory: Directory,
    name: &str,
    decode: fn(&[u8]) -> std::result::Result<String, String>,
) -> Result<Project> {
    let text = decode(&directory.read(name, MANIFEST_BYTES_MAX)?).map_err(Error)?;
    let mut manifest = Manifest::parse(&text)?;
    let mut app = App::new(
        std::mem::take(&mut manifest.application.name),
        std::mem::take(&mut manifest.application.version),
        variables(std::mem::take(&mut manifest.variables))?,
    );
    let pipelines = add_triggers(&mut app, &mut manifest)?;
    let mut loader = Loader {
        directory,
        components: &manifest.component,
        bytes_left: PROJECT_BYTES_MAX,
        blobs: BTreeMap::new(),
        downloads: Vec::new(),
        warnings: route_warnings(&app),
    };
    let triggered = app.triggered();
    let dependencies = manifest
        .component
        .values()
        .flat_map(|c| c.dependencies.values())
        .chain(pipelines.iter().flat_map(|pipeline| &pipeline.middleware));
    let imported: BTreeSet<_> = dependencies
        .filter_map(|d| d["component"].as_str())
        .chain(pipelines.iter().map(|pipeline| pipeline.component.as_str()))
        .collect();
    for pipeline in &pipelines {
        let component = loader.pipeline(pipeline);
        (app.components).push(component.at(format_args!("component {:?}", pipeline.component))?);
    }
    for (id, component) in &manifest.component {
        if triggered.contains(id) && pipelines.iter().all(|p| p.id != *id || p.component != *id) {
            app.components.push(
                loader
                    .component(id, component)
                    .at(format_args!("component {id:?}"))?,
            );
        } else if !imported.contains(id.as_str()) {
            loader
                .warnings
                .push(format!("component {id:?} has no trigger and never runs"));
        }
    }
    Ok(Project {
        app: app.validated()?,
        blobs: loader.blobs,
        downloads: loader.downloads,
        inputs: loader.directory.inputs.into_iter().collect(),
        warnings: loader.warnings,
    })
}

fn variables(declared: BTreeMap<String, manifest::Variable>) -> Result<BTreeMap<String, Variable>> {
    let mut variables = BTreeMap::new();
    for (name, variable) in declared {
        let (default, secret) = (variable.default, variable.secret);
        if variable.required == default.is_some() {
            fail!("variable {name:?} needs exactly one of `required = true` and `default`");
        }
        variables.insert(name, Variable { default, secret });
    }
    Ok(variables)
}

/// Moves the triggers to the application, and their inline components to the manifest's table of components.
fn add_triggers(app: &mut App, manifest: &mut Manifest) -> Result<Vec<Pipeline>> {
    let mut http_middleware = Vec::new();
    let mut triggers = TriggerParser::new(app, &manifest.application.trigger)?;
    for (kind, list) in std::mem::take(&mut manifest.trigger) {
        for (number, mut config) in (1..).zip(list) {
            let id = take(&mut config, "id")?.unwrap_or(format!("{kind}-trigger{number}"));
            let middleware =
                only_middleware(take(&mut config, "dependencies")?.unwrap_or_default())?;
            if kind == HTTP.name {
                http_middleware.push(middleware);
            } else if !middleware.is_empty() {
                fail!("trigger {id:?}: only an HTTP trigger can have middleware");
            }
            if let Some(inline @ Value::Object(_)) = config.get_mut("component") {
                let name = format!("{id}-component");
                let table = std::mem::replace(inline, name.as_str().into());
                let component =
                    manifest::Component::deserialize(table).at(format_args!("trigger {id:?}"))?;
                if manifest.component.insert(name.clone(), component).is_some() {
                    fail!("component {name:?} is defined twice");
                }
            }
            triggers.add(&id, &kind, config.into())?;
        }
    }
    middleware::assign(app, http_middleware)
}

fn route_warnings(app: &App) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut warnings = Vec::new();
    for route in app.http.iter().filter_map(|trigger| trigger.route.as_ref()) {
        if !seen.insert(route) {
            warnings.push(format!(
                "route {route:?} has several triggers; the last one applies"
            ));
        } else if route.starts_with(WELL_KNOWN_PREFIX) {
            warnings.push(format!("route {route:?} is reserved for the host"));
        }
    }
    warnings
}

struct Loader<'a> {
    directory: Directory,
    components: &'a BTreeMap<String, manifest::Component>,
    bytes_left: u64,
    blobs: BTreeMap<String, Bytes>,
    downloads: Vec<Download>,
    warnings: Vec<String>,
}

impl Loader<'_> {
    fn component(&mut self, id: &str, component: &manifest::Component) -> Result<Component> {
        let source = self.source(&component.source).at("source")?;
        let mut files = Vec::new();
        for (path, from) in
            mounts::expand(&mut self.directory, component, &mut self.warnings).at("files")?
        {
            let content = self.read(&from, true)?;
            files.push(File { path, content });
        }
        let mut dependencies = BTreeMap::new();
        for (name, value) in &component.dependencies {
            let dependency = self.dependency(value, component.dependencies_inherit_configuration);
            dependencies.insert(
                name.clone(),
                dependency.at(format_args!("dependency {name:?}"))?,
            );
        }
        let mut allowed_outbound_hosts = component.allowed_outbound_hosts.clone();
        allowed_outbound_hosts.extend(from_http_hosts(&component.allowed_http_hosts)?);
        Ok(Component {
            id: id.to_owned(),
            source,
            env: component.environment.clone(),
            config: component.variables.clone(),
            files,
            dependencies,
            middleware: Vec::new(),
            allowed_outbound_hosts,
            key_value_stores: component.key_value_stores.clone(),
            databases: component.sqlite_databases.clone(),
            ai_models: component.ai_models.clone(),
        })
    }

    fn pipeline(&mut self, pipeline: &Pipeline) -> Result<Component> {
        let Some(declared) = self.components.get(&pipeline.component) else {
            fail!("it is not defined");
        };
        let mut component = self.component(&pipeline.id, declared)?;
        for value in &pipeline.middleware {
            if value.get("export").is_some() {
                fail!("middleware: unexpected field \"export\"");
            }
            (component.middleware).push(self.dependency(value, None).at("middleware")?);
        }
        Ok(component)
    }

    fn dependency(&mut self, value: &Value, inherit_all: Option<bool>) -> Result<Dependency> {
        let Value::Object(mut table) = value.clone() else {
            fail!("{NO_PACKAGES}");
        };
        let export = take(&mut table, "export")?;
        let inherit = match (table.remove("inherit_configuration"), inherit_all) {
            (Some(_), Some(_)) => {
                fail!("inherit_configuration conflicts with dependencies_inherit_configuration")
            }
            (Some(Value::Bool(true)), _) | (None, Some(true)) => Inherit::All,
            (Some(Value::Bool(false)) | None, _) => Inherit::default(),
            (Some(list), _) => Inherit::Only(Vec::deserialize(list).at("inherit_configuration")?),
        };
        let source = if let Some(path) = take::<String>(&mut table, "path")? {
            self.built(&path)?
        } else if let Some(id) = take::<String>(&mut table, "component")? {
            self.imported(&id)?
        } else {
            self.remote(std::mem::take(&mut table))?
        };
        match table.keys().next() {
            Some(field) => fail!("unexpected field {field:?}"),
            None => Ok(Dependency {
                source,
                export,
                inherit,
            }),
        }
    }

    /// The binary of a component that is used as a dependency.
    fn imported(&mut self, id: &str) -> Result<Content> {
        let Some(c) = self.components.get(id) else {
            fail!("component {id:?} is not defined");
        };
        let lists = [
            &c.allowed_http_hosts,
            &c.allowed_outbound_hosts,
            &c.key_value_stores,
            &c.sqlite_databases,
            &c.ai_models,
        ];
        let settings =
            c.files.len() + c.variables.len() + c.environment.len() + c.dependencies.len();
        if settings > 0 || lists.iter().any(|list| !list.is_empty()) {
            fail!(
                "the settings and permissions of component {id:?} cannot apply to a dependency; remove them"
            );
        }
        self.source(&c.source)
    }

    fn source(&mut self, source: &Value) -> Result<Content> {
        match source {
            Value::String(path) => self.built(path),
            Value::Object(table) => self.remote(table.clone()),
            _ => fail!("expected a path or {{ url, digest }}"),
        }
    }

    fn built(&mut self, path: &str) -> Result<Content> {
        if self.directory.find(path)?.is_none() {
            fail!("{path:?} does not exist; build the application first (`spin build`)");
        }
        self.read(path, false)
    }

    fn remote(&mut self, mut table: Table) -> Result<Content> {
        if table.contains_key("version") {
            fail!("{NO_PACKAGES}");
        }
        let (url, digest) = (
            take(&mut table, "url")?,
            take::<String>(&mut table, "digest")?,
        );
        let (Some(url), Some(digest), true) = (url, digest, table.is_empty()) else {
            fail!("expected a path or {{ url, digest }}");
        };
        let digest = parse_digest(&digest)?;
        if self.downloads.iter().all(|known| known.digest != digest) {
            let digest = digest.clone();
            self.downloads.push(Download { url, digest });
        }
        Ok(Content {
            digest,
            inline: None,
        })
    }

    fn read(&mut self, path: &str, may_inline: bool) -> Result<Content> {
        let data = Bytes::from(self.directory.read(path, self.bytes_left)?);
        self.bytes_left -= data.len() as u64;
        let digest = digest_of(&data);
        let inline = (may_inline && data.len() <= INLINE_BYTES_MAX).then(|| data.clone());
        if inline.is_none() {
            self.blobs.insert(digest.clone(), data);
        }
        Ok(Content { digest, inline })
    }
}
