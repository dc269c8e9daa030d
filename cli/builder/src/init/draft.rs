//! The settings that `euston init` has found, and their text.

use std::collections::{BTreeMap, BTreeSet};

use euston_project::{Adapter, Edition, ImageConfig, Protocol};
use serde::Serialize;
use serde_json::{Value, json};

use crate::handler::{Build, Handler};
use crate::launch::Variables;
use crate::site::Site;

#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) name: String,
    pub(super) port: Option<u16>,
    pub(super) protocol: Option<Protocol>,
    pub(super) is_worker: bool,
    pub(super) args: Vec<String>,
    pub(super) flags: Vec<String>,
    /// Entries by their paths in the image.
    pub(super) programs: BTreeMap<String, String>,
    pub(super) image: ImageConfig,
    /// Sources by their destinations.
    pub(super) files: BTreeMap<String, String>,
    pub(super) env: BTreeMap<String, String>,
    /// All of the server's variables, each of which is taken over or named.
    pub(super) server_variables: Variables,
    /// A Python project's optional dependencies.
    pub(super) extras: BTreeSet<String>,
    pub(super) needs_handler_mode: bool,
    pub(super) sandboxes: Option<u32>,
    pub(super) threads: Option<u32>,
    pub(super) release: Option<Vec<String>>,
    /// Commands by name.
    pub(super) workers: BTreeMap<String, Vec<String>>,
    /// By a worker's name, unless it has one.
    pub(super) replicas: BTreeMap<String, u32>,
    /// What will not work, and what to change.
    pub(super) warnings: Vec<String>,
}

impl Draft {
    pub(super) fn warn(&mut self, text: String) {
        let text = text.replace(|c: char| c.is_control() && c != '\n', " ");
        if !self.warnings.contains(&text) {
            self.warnings.push(text);
        }
    }

    /// Whether the release command or a worker has these words.
    pub(super) fn runs(&self, words: &[String]) -> bool {
        self.release
            .iter()
            .chain(self.workers.values())
            .any(|own| own == words)
    }

    /// A project with neither a handler nor a site has only the keys at the top.
    pub(super) fn render(&self, handler: Option<&Handler>, site: Option<&Site>) -> String {
        let mut top = Table::default();
        top.set("edition", Edition::LATEST.number());
        top.set("name", &self.name);
        top.set("port", self.port);
        top.set("protocol", self.protocol.map(Protocol::name));
        top.set("worker", self.is_worker.then_some(true));
        top.set("args", &self.args);
        let (mut build, mut packages, mut commands) =
            (Table::default(), Table::default(), Vec::new());
        match handler.map(|handler| &handler.build) {
            Some(Build::Adapter {
                adapter,
                entry,
                before,
                ..
            }) => {
                build.set("adapter", adapter.name());
                build.set("entry", entry);
                commands.extend(before.as_deref());
                let has_packages = matches!(adapter, Adapter::Python | Adapter::Typescript);
                packages.set("install", has_packages.then_some("project"));
                packages.set("extras", &self.extras);
            }
            Some(Build::Command { command, source }) => {
                top.set("source", source);
                commands.push(command.as_str());
            }
            None => {}
        }
        build.set("flags", &self.flags);
        for (path, entry) in &self.programs {
            build.0 += &format!("programs.{} = {}\n", json!(path), json!(entry));
        }
        commands.extend(site.and_then(|site| site.command.as_deref()));
        build.set(
            "command",
            (!commands.is_empty()).then(|| commands.join(" && ")),
        );
        build.set(
            "ignore-file",
            (handler.is_some() || site.is_some()).then_some(true),
        );

        let mut text = top.0
            + &build.under("[build]")
            + &packages.under("[packages]")
            + &self.content(site)
            + &self.processes();
        if handler.is_some() {
            // The edition's default depends on the cluster, so it does not apply to `--dry-run`.
            text += "\n[stores]\nbucket-scope = \"application\"\n";
        }
        // JSON's strings and lists are valid in TOML, except for this character.
        text.replace('\u{7f}', r"\u007f")
    }

    fn content(&self, site: Option<&Site>) -> String {
        let (mut image, mut pages) = (Table::default(), Table::default());
        image.set("entrypoint", &self.image.entrypoint);
        image.set("cmd", &self.image.cmd);
        image.set("working-dir", &self.image.working_dir);
        pages.set("directory", site.map(|site| &site.directory));
        pages.set(
            "fallback",
            site.filter(|site| site.is_single_page)
                .map(|_| "index.html"),
        );
        [
            image.under("[image]"),
            Table::of(&self.image.env).under("[image.env]"),
            Table::of(&self.files).under("[files]"),
            pages.under("[static]"),
            Table::of(&self.env).under("[env]"),
        ]
        .concat()
    }

    fn processes(&self) -> String {
        let (mut sandbox, mut release) = (Table::default(), Table::default());
        if self.needs_handler_mode {
            sandbox.0 += "mode = \"handler\"   # for spin-sdk\n";
        }
        sandbox.set("workers", self.sandboxes);
        sandbox.set("threads", self.threads);
        release.set("command", &self.release);
        let mut text = sandbox.under("[sandbox]") + &release.under("[release]");
        for (name, command) in &self.workers {
            let mut worker = Table::default();
            worker.set("name", name);
            worker.set("command", command);
            worker.set("replicas", self.replicas.get(name));
            text += &worker.under("[[workers]]");
        }
        text
    }
}

/// Lines of TOML.
#[derive(Default)]
struct Table(String);

impl Table {
    fn of(entries: &BTreeMap<String, String>) -> Self {
        let mut table = Self::default();
        entries
            .iter()
            .for_each(|(key, value)| table.set(key, value));
        table
    }

    /// Omits `None` and an empty list.
    fn set(&mut self, key: &str, value: impl Serialize) {
        let is_bare = key
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
        let key = if is_bare {
            key.to_owned()
        } else {
            json!(key).to_string()
        };
        match json!(value) {
            Value::Null => {}
            Value::Array(list) if list.is_empty() => {}
            value => self.0 += &format!("{key} = {value}\n"),
        }
    }

    fn under(&self, header: &str) -> String {
        match self.0.as_str() {
            "" => String::new(),
            lines => format!("\n{header}\n{lines}"),
        }
    }
}
