//! Follows a command through wrappers, the project's shell scripts and the scripts of a `package.json`.

mod branches;
mod builtins;

use std::mem::take;
use std::path::Path;
use std::rc::Rc;

use serde_json::Value;

use self::branches::Branches;
use super::managers::{self, Managed};
use super::paths::{Paths, resolve};
use super::step::{Step, Variables};
use super::workspaces::{self, Call};
use super::{DEFAULT_PORT, wrappers};
use crate::shell::{self, Command};
use crate::tree::{Tree, extension, file_name, join};

/// Scripts can call each other, and themselves.
const SCRIPTS_MAX: usize = 16;
const COMMANDS_MAX: usize = 2000;
const WORDS_MAX: usize = 200;
const SHELLS: &[&str] = &["sh", "bash", "ash", "dash"];

/// What a script inherits from the command that runs it.
#[derive(Clone, Default)]
struct Scope {
    exported: Rc<Variables>,
    local: Variables,
    working_dir: Option<String>,
    arguments: Vec<String>,
    /// As after `set -a`.
    exports_all: bool,
    is_conditional: bool,
    is_background: bool,
    needs_shell: bool,
    copies: Option<u32>,
    package_script: Option<String>,
    /// The directory of the running script in the image.
    script_dir: Option<String>,
}

pub(super) struct Shell<'a> {
    tree: &'a Tree,
    paths: Rc<Paths>,
    scope: Scope,
    /// The value of `PORT`, which the platform sets.
    port: Option<u16>,
    /// A build names the project's scripts instead of following them.
    follows_scripts: bool,
    scripts: usize,
    commands: usize,
    steps: Vec<Step>,
}

impl<'a> Shell<'a> {
    pub(super) fn new(
        tree: &'a Tree,
        paths: &Rc<Paths>,
        directory: &str,
        variables: Variables,
        port: Option<u16>,
    ) -> Self {
        let scope = Scope {
            exported: Rc::new(variables),
            working_dir: Some(resolve("/", directory)),
            copies: Some(1),
            ..Scope::default()
        };
        Self {
            tree,
            paths: Rc::clone(paths),
            scope,
            port,
            follows_scripts: true,
            scripts: 0,
            commands: 0,
            steps: Vec::new(),
        }
    }

    pub(super) fn for_build(tree: &'a Tree, paths: &Rc<Paths>, directory: &str) -> Self {
        Self {
            follows_scripts: false,
            ..Self::new(tree, paths, directory, Variables::new(), None)
        }
    }

    pub(super) fn run_line(&mut self, place: &str, script: &str) -> Vec<Step> {
        self.script(script, &|_| place.to_owned());
        take(&mut self.steps)
    }

    pub(super) fn run_words(&mut self, place: &str, words: Vec<String>) -> Vec<Step> {
        let words = words.iter().map(|word| shell::literal(word)).collect();
        self.command(
            place,
            Command {
                words,
                ..Command::default()
            },
        );
        take(&mut self.steps)
    }

    pub(super) fn run_package_script(&mut self, name: &str) -> Vec<Step> {
        self.package_script(name, &[]);
        take(&mut self.steps)
    }

    fn script(&mut self, text: &str, place: &dyn Fn(usize) -> String) {
        let mut branches = Branches::default();
        for mut command in shell::commands(text) {
            let runs = branches.advance(&command, &self.scope.arguments);
            command.is_conditional = command.is_alternative || runs != Some(true);
            // The commands of another branch are named, but leave the shell as it is.
            let before = (runs == Some(false)).then(|| self.scope.clone());
            self.command(&place(command.line + 1), command);
            if let Some(scope) = before {
                self.scope = scope;
            }
        }
    }

    fn value(&self, word: &str) -> Option<String> {
        if let Some(rest) = shell::after_own_directory(word) {
            return Some(self.scope.script_dir.clone()? + &self.value(&rest)?);
        }
        shell::expand(word, |name| {
            if name == shell::ARGUMENTS {
                return Some(Some(self.scope.arguments.join(" ")));
            }
            let variable = self.scope.local.get(name).or(self.scope.exported.get(name));
            if let Ok(number @ 1..) = name.parse::<usize>() {
                return self.scope.arguments.get(number - 1).cloned().map(Some);
            }
            let has_default = word.contains("{PORT:") || word.contains("{PORT-");
            let port = self
                .port
                .or((!has_default).then_some(DEFAULT_PORT))
                .filter(|_| name == "PORT");
            variable
                .map(|one| one.value.clone())
                .or(port.map(|port| Some(port.to_string())))
        })
    }

    /// Also returns whether all values are known.
    fn expanded(&self, words: &[String]) -> (Vec<String>, bool) {
        let (mut values, mut is_known) = (Vec::new(), true);
        for word in words {
            let written = shell::written(word);
            if written != *word && ["$@", "${@}", "$*"].contains(&written.as_str()) {
                values.extend(
                    self.scope
                        .arguments
                        .iter()
                        .take(WORDS_MAX - values.len().min(WORDS_MAX))
                        .cloned(),
                );
                continue;
            }
            match self.value(word) {
                Some(value) if shell::is_split(word) => {
                    values.extend(value.split_whitespace().map(str::to_owned));
                }
                Some(value) => values.push(value),
                None => {
                    is_known = false;
                    values.push(written);
                }
            }
        }
        let is_complete = values.len() < WORDS_MAX;
        values.truncate(WORDS_MAX);
        (values, is_known && is_complete)
    }

    fn command(&mut self, place: &str, command: Command) {
        self.commands += 1;
        if command.words.is_empty() || self.commands > COMMANDS_MAX || self.builtin(place, &command)
        {
            return;
        }
        let outer = self.scope.clone();
        self.scope.is_conditional |= command.is_conditional;
        self.scope.is_background |= command.is_background;
        self.scope.needs_shell |= command.needs_shell;
        self.scope
            .copies
            .take_if(|_| command.is_in_loop && command.is_background);
        let mut rest = &command.words[..];
        while let Some(first) = rest.first() {
            if let Some((name, variable)) = self.assignment(place, first, true) {
                self.export(name, variable);
                rest = &rest[1..];
            } else if let Some(length) = wrappers::length(rest) {
                rest = &rest[length..];
            } else {
                break;
            }
        }
        let (words, is_known) = self.expanded(rest);
        let is_sourced = words
            .first()
            .is_some_and(|word| word == "." || word == "source");
        self.scope.exports_all &= is_sourced;
        if words.is_empty() || wrappers::has_no_effect(&words) && !command.has_output {
        } else if words[0] != rest[0] && wrappers::length(&words).is_some() {
            // The arguments of a script may start with a wrapper.
            self.command(place, Command { words, ..command });
        } else if let Some(length) = wrappers::prelude_length(&words) {
            self.steps.push(self.step(place, words[..length].to_vec()));
            self.scope.needs_shell |= !is_known;
            self.command(
                place,
                Command {
                    words: words[length + 1..].to_vec(),
                    ..command
                },
            );
        } else if !self.follow(place, &words)
            && (!command.is_condition || words.concat().contains("migrat"))
        {
            let mut step = self.step(place, words);
            step.needs_shell |= !is_known;
            self.add(step);
        }
        let inner = std::mem::replace(&mut self.scope, outer);
        if is_sourced {
            (self.scope.exported, self.scope.local) = (inner.exported, inner.local);
        }
    }

    /// Equal processes in the background become one step.
    fn add(&mut self, step: Step) {
        let is_same = |one: &&mut Step| {
            let values = |step: &Step| {
                Vec::from_iter(
                    step.variables
                        .iter()
                        .map(|(name, one)| (name.clone(), one.value.clone())),
                )
            };
            [&**one, &step]
                .iter()
                .all(|one| one.is_background && !one.is_conditional)
                && (&one.words, &one.working_dir) == (&step.words, &step.working_dir)
                && values(one) == values(&step)
        };
        match self.steps.iter_mut().find(is_same) {
            Some(one) => {
                one.copies = one
                    .copies
                    .zip(step.copies)
                    .map(|(own, more)| own.saturating_add(more))
            }
            None => self.steps.push(step),
        }
    }

    fn step(&self, place: &str, words: Vec<String>) -> Step {
        Step {
            place: place.to_owned(),
            words,
            variables: Rc::clone(&self.scope.exported),
            needs_shell: self.scope.needs_shell,
            is_conditional: self.scope.is_conditional,
            is_background: self.scope.is_background,
            copies: self.scope.copies,
            script: self.scope.package_script.clone(),
            working_dir: self.scope.working_dir.clone(),
            paths: Rc::clone(&self.paths),
        }
    }

    /// Runs the script that a command stands for, and returns whether there is one.
    fn follow(&mut self, place: &str, words: &[String]) -> bool {
        if self.scripts >= SCRIPTS_MAX {
            return false;
        }
        let (name, rest) = (file_name(&words[0]), &words[1..]);
        if SHELLS.contains(&name) {
            let is_option = |word: &&String| word.starts_with('-') || *word == "pipefail";
            let (options, rest) = rest.split_at(rest.iter().take_while(is_option).count());
            let is_inline = |option: &String| !option.starts_with("--") && option.contains('c');
            let Some((script, rest)) = rest.split_first() else {
                return false;
            };
            if !options.iter().any(is_inline) {
                return self.file(place, script, rest, true);
            }
            self.scripts += 1;
            self.scope.arguments = rest.iter().skip(1).cloned().collect();
            self.script(script, &|_| place.to_owned());
            return true;
        }
        if let Some((scripts, is_parallel)) =
            managers::of_script_runner(words).filter(|_| self.follows_scripts)
        {
            self.scripts += 1;
            self.scope.is_background |= is_parallel;
            scripts
                .iter()
                .for_each(|script| self.script(script, &|_| place.to_owned()));
            return !scripts.is_empty();
        }
        match (name, rest) {
            ("eval", _) if !rest.concat().contains('$') => {
                self.scripts += 1;
                self.script(&rest.join(" "), &|_| place.to_owned());
                true
            }
            ("supervisord", _) => self.managed(words, managers::of_supervisord) > 0,
            // It is also the server.
            ("uwsgi", _) => {
                self.managed(words, managers::of_uwsgi);
                false
            }
            ("." | "source", [path, ..]) if file_name(path) == "activate" => true,
            ("." | "source", [path, rest @ ..]) => self.file(place, path, rest, true),
            ("npm" | "pnpm" | "yarn" | "bun", rest) if self.follows_scripts => {
                self.package_manager(place, name, rest)
            }
            _ => self.file(place, &words[0], rest, false),
        }
    }

    /// Runs the commands in the configuration file of a process manager, and returns their number.
    fn managed(&mut self, words: &[String], read: fn(&str) -> Vec<Managed>) -> usize {
        let (tree, step) = (self.tree, self.step("", Vec::new()));
        let mut paths = words[1..]
            .iter()
            .filter_map(|word| step.path(word.rsplit('=').next()?));
        let Some((path, text)) = paths.find_map(|path| tree.0.get_key_value(&path)) else {
            return 0;
        };
        self.scripts += 1;
        let all = read(text);
        for one in &all {
            let outer = self.scope.clone();
            self.scope.is_background = one.is_background;
            self.scope.is_conditional |= one.is_conditional;
            self.scope.copies = one.copies;
            self.script(&one.script, &|_| format!("{path}:{}", one.line));
            self.scope = outer;
        }
        all.len()
    }

    /// `is_script` says that a shell reads the file, whatever its name and its first line are.
    fn file(&mut self, place: &str, word: &str, arguments: &[String], is_script: bool) -> bool {
        if !self.follows_scripts {
            return false;
        }
        let Some((path, text)) = self.script_at(word, is_script) else {
            // An entrypoint that cannot be read usually ends with `exec "$@"`.
            let is_entrypoint = word.contains("entrypoint")
                && arguments.first().is_some_and(|one| !one.starts_with('-'));
            if is_entrypoint {
                self.steps.push(self.step(place, vec![word.to_owned()]));
                self.command(
                    place,
                    Command {
                        words: arguments.to_vec(),
                        ..Command::default()
                    },
                );
            }
            return is_entrypoint;
        };
        self.scripts += 1;
        self.scope.arguments = arguments.to_vec();
        let own = self.step(place, Vec::new()).image_path(word);
        self.scope.script_dir = own.map(|own| resolve(&own, ".."));
        self.script(text, &|line| format!("{path}:{line}"));
        true
    }

    /// The path and the text of the project's shell script. An image may have it in a directory of `PATH`.
    fn script_at(&self, word: &str, is_certain: bool) -> Option<(&'a str, &'a str)> {
        let tree = self.tree;
        let is_script = |(path, text): &(&str, &str)| {
            let first = text.lines().next().unwrap_or_default();
            let mut interpreter = first.split(['/', ' ']).filter(|_| first.starts_with("#!"));
            // A file that cannot be read has no text.
            !text.is_empty()
                && (is_certain
                    || extension(path) == "sh"
                    || interpreter.any(|name| SHELLS.contains(&name)))
        };
        let step = self.step("", Vec::new());
        let places = [
            word.to_owned(),
            format!("/usr/local/bin/{word}"),
            format!("/usr/bin/{word}"),
        ];
        let exact = places
            .iter()
            .find_map(|word| tree.0.get_key_value(&step.path(word)?));
        let found = match exact {
            Some((path, text)) => Some((path.as_str(), text.as_str())),
            None if word.contains(['/', '.']) => {
                match tree.named(|name| name == file_name(word))[..] {
                    [only] => Some(only),
                    _ => None,
                }
            }
            None => None,
        };
        found
            .filter(is_script)
            .filter(|(path, _)| !file_name(path).starts_with("wait-for"))
    }

    fn package_manager(&mut self, place: &str, manager: &str, arguments: &[String]) -> bool {
        let Some(Call {
            selector,
            words,
            is_exec,
        }) = Call::parse(manager, arguments)
        else {
            return false;
        };
        let (Some((name, rest)), outer) = (words.split_first(), self.scope.clone()) else {
            return false;
        };
        if let Some(selector) = &selector {
            let here = self.step("", Vec::new());
            let Some(path) = here
                .directory()
                .and_then(|current| workspaces::locate(self.tree, &current, selector))
            else {
                return false;
            };
            (self.scope.working_dir, self.scope.package_script) = (here.image_path(&path), None);
        }
        if !is_exec && self.package_script(name, rest) {
            return true;
        }
        // pnpm and Yarn also run a program without `exec`.
        if is_exec || selector.is_some() && manager != "npm" {
            self.scripts += 1;
            self.command(
                place,
                Command {
                    words,
                    ..Command::default()
                },
            );
            return true;
        }
        self.scope = outer;
        false
    }

    fn package_script(&mut self, name: &str, arguments: &[String]) -> bool {
        let Some(directory) = self.step("", Vec::new()).directory() else {
            return false;
        };
        // A package manager also looks in the directories above.
        let mut manifests = Path::new(&directory)
            .ancestors()
            .filter_map(|one| Some(join(one.to_str()?, "package.json")));
        let Some(path) = manifests.find(|path| self.tree.has(path)) else {
            return false;
        };
        let manifest = serde_json::from_str::<Value>(self.tree.text(&path)).unwrap_or_default();
        // The runners of several scripts accept such a pattern.
        if let Some(start) = name
            .strip_suffix('*')
            .map(|start| start.trim_end_matches('*'))
        {
            let names = manifest["scripts"]
                .as_object()
                .into_iter()
                .flat_map(|all| all.keys());
            let names =
                Vec::from_iter(names.filter(|one| one.starts_with(start) && !one.ends_with('*')));
            let is_complete = !names.is_empty() && self.scripts + names.len() <= SCRIPTS_MAX;
            return is_complete && names.iter().all(|one| self.package_script(one, arguments));
        }
        let script = |prefix| manifest["scripts"][format!("{prefix}{name}")].as_str();
        // The deployment runs `build`.
        if script("").is_none() || name == "build" {
            return script("").is_some();
        }
        self.scripts += 1;
        self.scope.package_script = arguments.is_empty().then(|| name.to_owned());
        for prefix in ["pre", "", "post"] {
            let outer = self.scope.clone();
            // It runs only after the server has ended.
            self.scope.is_conditional |= (prefix, name) == ("post", "start");
            let mut commands = shell::commands(script(prefix).unwrap_or_default());
            commands.retain(|one| manifest["scripts"]["build"] != one.words.join(" "));
            if let Some(last) = commands.last_mut().filter(|_| prefix.is_empty()) {
                last.words.extend_from_slice(arguments);
            }
            commands
                .into_iter()
                .for_each(|one| self.command(&path, one));
            self.scope = outer;
        }
        true
    }
}
