//! How a Procfile or Dockerfile starts a Python application: its server, and the commands before that.

use std::collections::BTreeSet;

use crate::docker;
use crate::handler::shell_word;
use crate::shell::{self, Command};
use crate::tree::{Tree, extension, file_name, join};

/// Programs whose argument is `MODULE[:ATTRIBUTE]`.
const SERVERS: &[&str] = &[
    "uvicorn",
    "gunicorn",
    "hypercorn",
    "daphne",
    "granian",
    "waitress-serve",
    "uwsgi",
];
/// Options of servers that change what the application sees.
const SETTINGS: &[&str] = &["--root-path", "--env", "-e", "--env-file"];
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
/// Prefixes of the variables that only an image's tools or its server need.
const TOOL_VARIABLES: &[&str] = &[
    "PATH",
    "PORT",
    "PYTHONUNBUFFERED",
    "PYTHONDONTWRITE",
    "PIP_",
    "POETRY_",
    "UV_",
    "VIRTUAL_ENV",
    "DEBIAN_",
];
const MIGRATES: &[&str] = &["migrate", "upgrade", "apply"];
/// Scripts can call each other, and themselves.
const SCRIPTS_MAX: usize = 16;

#[derive(Debug, Default)]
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
        let (mut file, mut web, mut release) = ("Procfile", Vec::new(), Vec::new());
        let mut variables = BTreeSet::new();
        let lines = tree.text(file).trim_start_matches('\u{feff}').lines();
        for (name, script) in lines.filter_map(|line| line.trim().split_once(':')) {
            match name.trim() {
                "web" => web = shell::commands(script),
                "release" => release = expand(tree, shell::commands(script), &mut BTreeSet::new()),
                name if name.starts_with('#') => {}
                name => start.warnings.push(format!(
                    "{file}: the process {name:?} does not run; add it under [[workers]]"
                )),
            }
        }
        if web.is_empty()
            && let Some(path) = docker::find(tree, "")
        {
            web = of_dockerfile(tree.text(path), &mut variables);
            file = if release.is_empty() { path } else { file };
        }
        let mut web = expand(tree, web, &mut variables);
        start.name_variables(file, variables);
        // Without a known server, the last command is the one that serves.
        let server = web.iter().rposition(is_server).or(web.len().checked_sub(1));
        match server.map(|index| web.remove(index)) {
            Some(server) if is_server(&server) => start.read_server(file, &server.words),
            Some(script) if is_python(&script) => start.warnings.push(format!(
                "{file}: the entry is imported, so code under `__main__` does not run; if it does more than start the server, set `args = {:?}`", script.words
            )),
            _ => {}
        }
        web.retain(|command| is_python(command) && !is_server(command));
        start.choose_release(file, release, web);
        start
    }

    fn name_variables(&mut self, file: &str, mut names: BTreeSet<String>) {
        names.retain(|name| !TOOL_VARIABLES.iter().any(|prefix| name.starts_with(prefix)));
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
            commands
                .iter()
                .filter(|(_, command)| !command.needs_shell && is_python(command))
        };
        let migration = usable().find(|(_, command)| has_word(command, MIGRATES));
        let chosen = migration.or_else(|| usable().find(|(index, _)| *index < declared_count));
        self.release = chosen.map(|(_, command)| command.words.clone());
        for (_, Command { words, .. }) in &commands {
            if self.release.as_ref() != Some(words) {
                let line = Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" ");
                self.warnings.push(format!("{file}: {line:?} does not run; if it is needed, use [release], `euston app run`, or `command` under [build]"));
            }
        }
    }
}

/// The names in words of the form `NAME=VALUE`.
fn assigned(words: &[impl AsRef<str>]) -> impl Iterator<Item = String> {
    words
        .iter()
        .filter_map(|word| Some(word.as_ref().split_once('=')?.0.to_owned()))
}

fn has_word(command: &Command, words: &[&str]) -> bool {
    command
        .words
        .iter()
        .any(|word| words.contains(&word.as_str()))
}

/// The program's name, or the module of `python -m`.
fn program(command: &Command) -> &str {
    match &command.words[..] {
        [_, option, module, ..] if option == "-m" && SERVERS.contains(&module.as_str()) => module,
        words => words.first().map_or("", |word| file_name(word)),
    }
}

fn is_server(command: &Command) -> bool {
    SERVERS.contains(&program(command))
        || has_word(command, &["runserver"])
        || matches!(program(command), "flask" | "fastapi") && has_word(command, &["run"])
}

fn is_python(command: &Command) -> bool {
    let name = program(command);
    name.starts_with("python") || extension(name) == "py" || PROGRAMS.contains(&name)
}

/// The last stage's `ENTRYPOINT` and `CMD`. `docker::read` omits those that need a shell.
fn of_dockerfile(text: &str, variables: &mut BTreeSet<String>) -> Vec<Command> {
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'));
    let text = Vec::from_iter(lines).join("\n").replace("\\\n", " ");
    let (mut entrypoint, mut cmd) = (String::new(), String::new());
    for (instruction, rest) in text
        .lines()
        .filter_map(|line| line.split_once(char::is_whitespace))
    {
        let script = || match serde_json::from_str::<Vec<String>>(rest) {
            Ok(words) => Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" "),
            Err(_) => rest.to_owned(),
        };
        match instruction.to_ascii_uppercase().as_str() {
            "FROM" => (entrypoint, cmd) = Default::default(),
            "ENTRYPOINT" => entrypoint = script(),
            "CMD" => cmd = script(),
            // Those of all stages, because one can start from another.
            "ENV" => match rest.split_whitespace().next() {
                Some(name) if !name.contains('=') => variables.extend([name.to_owned()]),
                _ => variables.extend(
                    shell::commands(rest)
                        .iter()
                        .flat_map(|one| assigned(&one.words)),
                ),
            },
            _ => {}
        }
    }
    // Such a script usually ends with `exec "$@"`.
    let separator = if extension(&entrypoint) == "sh" {
        '\n'
    } else {
        ' '
    };
    shell::commands(&format!("{entrypoint}{separator}{cmd}"))
}

/// Removes wrappers such as `poetry run`, and replaces each of the project's scripts with its commands. Collects the variables that they set.
fn expand(
    tree: &Tree,
    mut pending: Vec<Command>,
    variables: &mut BTreeSet<String>,
) -> Vec<Command> {
    let (mut commands, mut scripts, mut has_moved) = (Vec::new(), 0, false);
    pending.reverse();
    while let Some(Command {
        words,
        mut needs_shell,
    }) = pending.pop()
    {
        let words = Vec::from_iter(words.iter().map(String::as_str));
        let mut words = &words[..];
        loop {
            words = match words {
                [
                    "exec" | "env" | "export" | "dumb-init" | "tini" | "--",
                    rest @ ..,
                ]
                | ["poetry" | "uv" | "pipenv" | "pdm", "run", rest @ ..] => rest,
                [variable, rest @ ..] if variable.contains('=') => {
                    needs_shell = true;
                    variables.extend(assigned(&[variable]));
                    rest
                }
                _ => break,
            };
        }
        let is_shell = |word| matches!(file_name(word), "sh" | "bash");
        let script = match *words {
            [] | ["set" | "echo", ..] => continue,
            [shell, "-c", script, ..] if is_shell(shell) => Some(script),
            [shell, path, ..] if is_shell(shell) => script_at(tree, path),
            [path, ..] => script_at(tree, path),
        };
        if let Some(script) = script.filter(|_| scripts < SCRIPTS_MAX) {
            scripts += 1;
            for mut inner in shell::commands(script).into_iter().rev() {
                inner.needs_shell |= needs_shell;
                pending.push(inner);
            }
            continue;
        }
        // A pod has the project in another directory than the image had.
        has_moved |= words[0] == "cd";
        needs_shell |= has_moved
            || words
                .iter()
                .any(|word| word.starts_with('/') && word.contains('.'));
        commands.push(Command {
            words: words.iter().map(|word| (*word).to_owned()).collect(),
            needs_shell,
        });
    }
    commands
}

/// An image may have the script at another path.
fn script_at<'a>(tree: &'a Tree, path: &str) -> Option<&'a str> {
    if extension(path) != "sh" {
        return None;
    }
    match (
        tree.0.get(&join("", path)),
        &tree.named(|name| name == file_name(path))[..],
    ) {
        (Some(text), _) => Some(text),
        (None, [(_, text)]) => Some(text),
        _ => None,
    }
}
