//! How a Procfile or Dockerfile starts a Python application: its server, and the commands before that.

use std::collections::BTreeSet;

use super::dockerfile;
use super::script::expand;
use crate::docker;
use crate::handler::shell_word;
use crate::shell::{self, Command};
use crate::tree::{Tree, extension, file_name};

/// Servers whose argument is `MODULE[:ATTRIBUTE]`, by the names of their modules.
pub(super) const SERVERS: &[&str] = &[
    "uvicorn",
    "gunicorn",
    "hypercorn",
    "daphne",
    "granian",
    "waitress",
    "uwsgi",
];
/// Options of servers that change what the application sees.
const SETTINGS: &[&str] = &[
    "--root-path",
    "--env",
    "-e",
    "--env-file",
    "--url-prefix",
    "--config",
    "-c",
];
/// Commands that packages install.
const PROGRAMS: &[&str] = &[
    "alembic",
    "flask",
    "django-admin",
    "aerich",
    "yoyo",
    "celery",
    "rq",
];
/// The variables that only an image's tools or its server need. A name that ends with `_` is a prefix.
const TOOL_VARIABLES: &[&str] = &[
    "PATH",
    "PORT",
    "PYTHONUNBUFFERED",
    "PYTHONDONTWRITEBYTECODE",
    "PIP_",
    "POETRY_",
    "UV_",
    "VIRTUAL_ENV",
    "DEBIAN_",
];
const CHECK: &str = "check the entry and the release command";
const MIGRATES: &[&str] = &["migrate", "upgrade", "apply"];

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Start {
    /// The server's arguments that may name the application, as `MODULE:ATTRIBUTE`.
    pub(super) targets: Vec<String>,
    pub(crate) release: Option<Vec<String>>,
    pub(crate) warnings: Vec<String>,
}

impl Start {
    /// A Procfile takes precedence.
    pub(crate) fn read(tree: &Tree) -> Self {
        let mut start = Self::default();
        let (mut file, mut variables) = ("Procfile", BTreeSet::new());
        let [mut web, release] = start.read_procfile(tree.text(file));
        let release = expand(tree, release, &mut variables);
        if web.is_empty()
            && let Some(path) = docker::find(tree, "")
        {
            match dockerfile::commands(tree.text(path), &mut variables) {
                Ok(commands) => web = commands,
                Err(line) => start
                    .warnings
                    .push(format!("{path}:{line}: it cannot be parsed; {CHECK}")),
            }
            file = if release.is_empty() { path } else { file };
        }
        let mut web = expand(tree, web, &mut variables);
        start.name_variables(file, variables);
        // A development server is usually the other branch of a condition. Without a known server, the last command serves.
        let rank = |command| (SERVERS.contains(&program(command)), is_server(command));
        let server = (0..web.len()).max_by_key(|index| rank(&web[*index]));
        match server.map(|index| web.remove(index)) {
            Some(server) if is_server(&server) => start.read_server(file, &server.words),
            Some(script) if is_python(&script) => start.warnings.push(format!(
                "{file}: the entry is imported, so code under `__main__` does not run; if it does more than start the server, set `args = {:?}`", script.words
            )),
            Some(other) => start.warnings.push(format!("{file}: {:?} is not a known server; {CHECK}", line(&other.words))),
            None => {}
        }
        web.retain(|command| (is_python(command) || may_migrate(command)) && !is_server(command));
        start.choose_release(file, release, web);
        start
    }

    /// The commands of `web` and `release`.
    fn read_procfile(&mut self, text: &str) -> [Vec<Command>; 2] {
        let [mut web, mut release] = [Vec::new(), Vec::new()];
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let is_name = |name: &str| {
            name.chars()
                .all(|c| c.is_alphanumeric() || "-_".contains(c))
        };
        for (number, line) in (1_usize..).zip(text.split(['\n', '\r']).map(str::trim)) {
            match line
                .split_once(':')
                .map(|(name, script)| (name.trim(), script.trim()))
            {
                _ if line.is_empty() || line.starts_with('#') => {}
                Some(("web", script)) => web = shell::commands(script),
                Some(("release", script)) => release = shell::commands(script),
                Some((name, _)) if is_name(name) => self.warnings.push(format!(
                    "Procfile: the process {name:?} does not run; add it under [[workers]]"
                )),
                _ => self.warnings.push(format!(
                    "Procfile:{number}: expected `NAME: COMMAND`; {CHECK}"
                )),
            }
        }
        [web, release]
    }

    fn name_variables(&mut self, file: &str, mut names: BTreeSet<String>) {
        names.retain(|name| {
            !TOOL_VARIABLES
                .iter()
                .any(|tool| name == tool || tool.ends_with('_') && name.starts_with(tool))
        });
        if !names.is_empty() {
            let names = Vec::from_iter(names);
            self.warnings.push(format!("{file}: the variables {names:?} are not taken over; set those that the application reads under [env]"));
        }
    }

    fn read_server(&mut self, file: &str, words: &[String]) {
        let call = if words
            .iter()
            .any(|word| word == "--factory" || word == "--call")
        {
            "()"
        } else {
            ""
        };
        for (previous, word) in words.iter().zip(&words[1..]) {
            let (option, value) = word
                .split_once('=')
                .filter(|_| word.starts_with('-'))
                .unwrap_or((word, word));
            if SETTINGS.contains(&option) {
                self.warnings.push(format!("{file}: the server's option {option} is not taken over; put its command into `args`"));
            } else if value.contains('$') && !word.starts_with('-') && !previous.starts_with('-') {
                self.warnings.push(format!(
                    "{file}: the server's argument {word:?} depends on a variable; check the entry"
                ));
            } else if value.contains(':') {
                self.targets.insert(0, format!("{value}{call}"));
            } else if !word.starts_with('-')
                && (word.ends_with("sgi") || !previous.starts_with('-'))
            {
                self.targets.push(format!("{word}:application"));
            }
        }
    }

    /// There is one release command. Of the commands before the server only a migration qualifies, since others may write local files.
    fn choose_release(&mut self, file: &str, declared: Vec<Command>, before_server: Vec<Command>) {
        let declared_count = declared.len();
        let commands = declared.into_iter().chain(before_server).enumerate();
        // The adapter serves Django's static files from where they are.
        let commands =
            Vec::from_iter(commands.filter(|(_, command)| !has_word(command, &["collectstatic"])));
        let usable = || {
            commands.iter().filter(|(_, command)| {
                !command.needs_shell && is_python(command) && !is_server(command)
            })
        };
        let migration = usable().find(|(_, command)| has_word(command, MIGRATES));
        let chosen = migration.or_else(|| usable().find(|(index, _)| *index < declared_count));
        self.release = chosen.map(|(_, command)| command.words.clone());
        for (_, Command { words, .. }) in &commands {
            if self.release.as_ref() != Some(words) {
                let line = line(words);
                self.warnings.push(format!("{file}: {line:?} does not run; if it is needed, use [release], `euston app run`, or `command` under [build]"));
            }
        }
    }
}

pub(super) fn line(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" ")
}

fn may_migrate(command: &Command) -> bool {
    let text = command.words.join(" ");
    MIGRATES.iter().any(|word| text.contains(word))
}

fn has_word(command: &Command, words: &[&str]) -> bool {
    command
        .words
        .iter()
        .any(|word| words.contains(&word.as_str()))
}

/// The program's name, or the module of `python -m`.
fn program(command: &Command) -> &str {
    let name = command.words.first().map_or("", |word| file_name(word));
    let mut rest = command
        .words
        .iter()
        .skip(1)
        .skip_while(|word| word.starts_with('-') && *word != "-m");
    match (rest.next(), rest.next()) {
        (Some(option), Some(module)) if name.starts_with("python") && option == "-m" => module,
        _ => name.trim_end_matches("-serve"),
    }
}

fn is_server(command: &Command) -> bool {
    SERVERS.contains(&program(command))
        || has_word(command, &["runserver"])
        || matches!(program(command), "flask" | "fastapi") && has_word(command, &["run"])
}

fn is_python(command: &Command) -> bool {
    let name = command.words.first().map_or("", |word| file_name(word));
    name.starts_with("python") || extension(name) == "py" || PROGRAMS.contains(&name)
}
