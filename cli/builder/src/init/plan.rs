//! Decides what a project is, and writes its `euston.toml`.

use anyhow::{Context, bail};
use euston_project::{Adapter, SpinManifest};
use euston_spin::MANIFEST_FILE;
use serde_json::json;

use super::application::Application;
use super::draft::Draft;
use super::takeover;
use crate::handler::{Build, Handler};
use crate::languages;
use crate::launch::Launch;
use crate::project::{FILE, workload_name};
use crate::python::detect::needs_handler_mode;
use crate::site::{self, Site};
use crate::tree::{Tree, depth, extension, is_dockerfile};

#[derive(Debug)]
pub(crate) struct Plan {
    /// What was recognised.
    pub(crate) kinds: Vec<&'static str>,
    /// The content of `euston.toml`.
    pub(crate) text: String,
    /// What will not work, and what to change.
    pub(crate) warnings: Vec<String>,
    /// The files and directories that the Dockerfile copies by name.
    pub(crate) copied: Vec<String>,
}

impl Plan {
    /// # Errors
    /// If the project is of no known kind.
    pub(crate) fn new(tree: &Tree, directory_name: &str) -> anyhow::Result<Self> {
        if tree.has(MANIFEST_FILE) {
            return spin(tree, directory_name);
        }
        let found = languages::ALL.iter().filter_map(|one| (one.detect)(tree));
        let mut handlers = Vec::from_iter(found);
        handlers.sort_by_key(|handler| (is_worker(handler), depth(&handler.path)));
        // A program in a subdirectory of a site is one of its tools.
        let is_module = tree.has("go.mod") || tree.has("Cargo.toml");
        if !is_module && handlers.iter().all(is_worker) && site::find(tree, None)?.is_some() {
            handlers.clear();
        }
        let handler = handlers.first();
        let adapter = handler.and_then(|handler| match handler.build {
            Build::Adapter { adapter, .. } => Some(adapter),
            Build::Command { .. } => None,
        });
        // A program with its own `main` also serves its own files.
        let is_compiled = adapter.is_some_and(Adapter::builds_command);
        let site = match is_compiled {
            true => None,
            false => site::find(tree, handler)?,
        };
        if handler.is_none() && site.is_none() {
            bail!(
                "found no Go or tokio program, no ASGI or WSGI application, no Python script that starts a server, no Node.js server or `export default {{ fetch }}`, no axum, no index.html and no {MANIFEST_FILE}. \
                 Write {FILE} by hand, or start with `euston new`"
            );
        }
        let mut draft = Draft {
            name: name(directory_name),
            needs_handler_mode: adapter == Some(Adapter::Python) && needs_handler_mode(tree),
            warnings: handler
                .map(|handler| handler.warnings.clone())
                .unwrap_or_default(),
            ..Draft::default()
        };
        let mut copied = Vec::new();
        if let Some((handler, adapter)) = handler.zip(adapter) {
            let launch = Launch::read(tree, adapter, &handler.path);
            let copies = launch.image.iter().flat_map(|image| &image.file.files);
            copied.extend(
                copies
                    .filter(|one| !one.is_match)
                    .map(|one| one.source.clone()),
            );
            takeover::apply(
                &Application {
                    tree,
                    handler,
                    adapter,
                    site: site.as_ref(),
                    launch,
                },
                &mut draft,
            );
        } else {
            draft.warnings.extend(unread_warning(tree));
        }
        if is_compiled
            && draft.files.is_empty()
            && let Ok(Some(Site { directory, .. })) = site::find(tree, handler)
        {
            draft.warn(format!("{directory}: it is not built or deployed; unless the program embeds it, list it under [files]"));
        }
        if handler.is_some() {
            let warnings = data_warnings(tree, draft.release.is_some());
            draft.warnings.extend(warnings);
        }
        let mut plan = Self {
            kinds: Vec::from_iter(handler.map(|handler| handler.kind)),
            text: draft.render(handler, site.as_ref()),
            warnings: draft.warnings,
            copied,
        };
        plan.warnings.extend(handlers.iter().skip(1).map(|Handler { kind, path, .. }| {
            format!("{path}: a project has one handler, so this {kind} application is left out; run `euston init` in its directory")
        }));
        if let Some(site) = site {
            plan.kinds.push(site.kind);
            plan.warnings.extend(site.warnings);
        }
        Ok(plan)
    }
}

fn is_worker(handler: &Handler) -> bool {
    matches!(handler.build, Build::Adapter { adapter, protocol: None, .. } if adapter.builds_command())
}

/// A site and a handler in Rust have no process.
fn unread_warning(tree: &Tree) -> Option<String> {
    let files = tree.named(|name| name == "Procfile" || is_dockerfile(name));
    let (path, _) = files.first().filter(|(path, _)| depth(path) == 0)?;
    Some(format!(
        "{path}: it was not read, because the node serves this project; compare it with {FILE}"
    ))
}

fn name(original: &str) -> String {
    let name = workload_name(original).or_else(|_| workload_name(&format!("app-{original:.40}")));
    name.unwrap_or_else(|_| "app".to_owned())
}

/// The manifest has the build commands.
fn spin(tree: &Tree, directory_name: &str) -> anyhow::Result<Plan> {
    let manifest = SpinManifest::parse(tree.text(MANIFEST_FILE)).context(MANIFEST_FILE)?;
    let name = name(manifest.name.as_deref().unwrap_or(directory_name));
    Ok(Plan {
        kinds: vec!["Spin"],
        // It may have been deployed without this file, so it gets no `bucket-scope`.
        text: Draft {
            name,
            ..Draft::default()
        }
        .render(None, None),
        warnings: Vec::from_iter(env_file_warning(tree)),
        copied: Vec::new(),
    })
}

fn env_file_warning(tree: &Tree) -> Option<String> {
    let files = tree.named(|name| matches!(name, ".env" | ".env.production" | ".dev.vars"));
    let (path, _) = files.first()?;
    Some(format!(
        "{path}: it is not deployed. If its values are meant for the cluster, add `env-files = [{}]` at the top of {FILE}",
        json!(path)
    ))
}

fn data_warnings(tree: &Tree, has_release: bool) -> Vec<String> {
    let databases = tree.named(|name| matches!(extension(name), "db" | "sqlite" | "sqlite3"));
    let database = databases.first().map(|(path, _)| {
        format!(
            "{path}: it is not deployed. `euston db import` loads it into the replicated database"
        )
    });
    let mut scripts = tree.0.keys().filter(|path| extension(path) == "sql");
    let migrations = scripts.find_map(|path| {
        let directory = ["migrations", "drizzle"].into_iter().find(|name| path.split('/').next() == Some(name))?;
        Some(format!(
            "{directory}: these migrations do not run unless your code applies them. If they are for SQLite, add `migrations = \"{directory}\"` under [stores] in {FILE}"
        ))
    });
    [
        env_file_warning(tree),
        database,
        migrations.filter(|_| !has_release),
    ]
    .into_iter()
    .flatten()
    .collect()
}
