//! Decides what a project is, and writes its `euston.toml`.

use anyhow::{Context, bail};
use euston_project::{Edition, SpinManifest};
use euston_spin::MANIFEST_FILE;
use serde_json::json;

use super::service::{Service, table};
use crate::handler::{Build, Handler};
use crate::languages;
use crate::project::{FILE, workload_name};
use crate::python::detect::needs_handler_mode;
use crate::python::start::Start;
use crate::site::{self, Site};
use crate::tree::{Tree, depth, extension};
use crate::typescript::detect::started;

#[derive(Debug)]
pub(crate) struct Plan {
    /// What was recognised.
    pub(crate) kinds: Vec<&'static str>,
    /// The content of `euston.toml`.
    pub(crate) text: String,
    /// What will not work, and what to change.
    pub(crate) warnings: Vec<String>,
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
        let service = handler.and_then(|handler| service(tree, handler));
        let site = match service {
            Some(_) => None,
            None => site::find(tree, handler)?,
        };
        if handler.is_none() && site.is_none() {
            bail!(
                "found no Go or tokio program, no ASGI or WSGI application, no Node.js server or `export default {{ fetch }}`, no axum, no index.html and no {MANIFEST_FILE}. \
                 Write {FILE} by hand, or start with `euston new`"
            );
        }
        let mut service = service.unwrap_or_default();
        if let Some((_, start)) = handler.and_then(|handler| started(tree, handler))
            && !start.args.is_empty()
        {
            service.keys += &format!("args = {}\n", json!(start.args));
        }
        let mut plan = Self {
            kinds: Vec::new(),
            text: render(&name(directory_name), handler, &service, site.as_ref()),
            warnings: Vec::new(),
        };
        if let Some(handler) = handler {
            if extension(&handler.path) == "py" {
                plan.add_python_settings(tree);
            }
            plan.kinds.push(handler.kind);
            plan.warnings.extend(handler.warnings.clone());
            plan.warnings.extend(service.warnings);
            plan.warnings.extend(data_warnings(tree));
        }
        plan.warnings.extend(handlers.iter().skip(1).map(|Handler { kind, path, .. }| {
            format!("{path}: a project has one handler, so this {kind} application is left out; run `euston init` in its directory")
        }));
        if let Some(site) = site {
            plan.kinds.push(site.kind);
            plan.warnings.extend(site.warnings);
        }
        Ok(plan)
    }

    fn add_python_settings(&mut self, tree: &Tree) {
        let start = Start::read(tree);
        self.warnings.extend(start.warnings);
        if needs_handler_mode(tree) {
            self.text += "\n[sandbox]\nmode = \"handler\"   # for spin-sdk\n";
            let lost = |words: Vec<String>| {
                format!(
                    "{:?} does not run, because a handler has no release command",
                    words.join(" ")
                )
            };
            self.warnings.extend(start.release.map(lost));
        } else if let Some(words) = start.release {
            self.text += &table("release", &[("command".to_owned(), words)].into());
        }
    }
}

fn is_worker(handler: &Handler) -> bool {
    matches!(handler.build, Build::Adapter { adapter, protocol: None, .. } if adapter.builds_command())
}

/// `None` unless the code has its own `main`. Such a program also serves its own files.
fn service(tree: &Tree, handler: &Handler) -> Option<Service> {
    let Build::Adapter {
        adapter,
        port,
        protocol,
        ..
    } = handler.build
    else {
        return None;
    };
    let new = || Service::new(tree, &handler.path, port, protocol);
    let mut service = adapter.builds_command().then(new)?;
    if let Ok(Some(Site { directory, .. })) = site::find(tree, Some(handler))
        && service.tables.is_empty()
    {
        service.warnings.push(format!("{directory}: it is not built or deployed; unless the program embeds it, list it under [files]"));
    }
    Some(service)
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
        text: render(&name, None, &Service::default(), None),
        warnings: Vec::from_iter(env_file_warning(tree)),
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

fn data_warnings(tree: &Tree) -> Vec<String> {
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
    [env_file_warning(tree), database, migrations]
        .into_iter()
        .flatten()
        .collect()
}

/// JSON's strings are valid in TOML.
fn render(name: &str, handler: Option<&Handler>, service: &Service, site: Option<&Site>) -> String {
    let line = |key: &str, value: &str| format!("{key} = {}\n", json!(value));
    let edition = format!("edition = {}\n", Edition::LATEST.number());
    let (mut text, mut build) = (edition + &line("name", name) + &service.keys, String::new());
    let mut commands = Vec::new();
    match handler.map(|handler| &handler.build) {
        Some(Build::Adapter {
            adapter,
            entry,
            before,
            ..
        }) => {
            build = line("adapter", adapter.name()) + &line("entry", entry) + &service.build;
            commands.extend(before.as_deref());
        }
        Some(Build::Command { command, source }) => {
            text += &line("source", source);
            commands.push(command.as_str());
        }
        None => {}
    }
    commands.extend(site.and_then(|site| site.command.as_deref()));
    if !commands.is_empty() {
        build += &line("command", &commands.join(" && "));
    }
    if !build.is_empty() {
        text += &format!("\n[build]\n{build}");
    }
    text += &service.tables;
    if let Some(site) = site {
        text += &format!("\n[static]\n{}", line("directory", &site.directory));
        text += if site.is_single_page {
            "fallback = \"index.html\"\n"
        } else {
            ""
        };
    }
    if handler.is_some() {
        // The edition's default depends on the cluster, so it does not apply to `--dry-run`.
        text += "\n[stores]\nbucket-scope = \"application\"\n";
    }
    text
}
