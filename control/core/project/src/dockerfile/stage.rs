//! The effect of each instruction on a build stage.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use parse_dockerfile::{Flag, FromInstruction, HealthcheckArguments, Instruction, Keyword, Source};

use super::go_build::{self, GoProgram};
use super::programs::{self, PROGRAMS_MAX};
use super::start::{Start, file_name, is_wrapper};
use super::words::{self, Variables};
use super::{Copied, Dockerfile, Entry, wildcard};
use crate::image::{ImageConfig, names_program, resolve};
use crate::values;

/// Programs that start the service in turn.
const LAUNCHERS: &[&str] = &[
    "env",
    "dockerize",
    "supervisord",
    "go",
    "cargo",
    "air",
    "dlv",
    "make",
];
/// Containers have these files already, or no use for them.
const SYSTEM_FILES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/usr/share/zoneinfo",
    "/etc/passwd",
    "/etc/group",
];
/// Further variables count as unknown, which bounds the memory of a stage.
const VARIABLES_MAX: usize = 500;
/// A stage with more copies expands no wildcards.
const TRANSFERS_MAX: usize = 1000;

pub(super) struct Context<'a> {
    pub(super) text: &'a str,
    pub(super) escape: char,
    pub(super) entries: &'a BTreeMap<String, Entry>,
    /// Has the arguments before the first stage.
    pub(super) globals: Stage,
    pub(super) stages: Vec<Stage>,
}

impl Context<'_> {
    pub(super) fn line(&self, keyword: &Keyword) -> usize {
        let before = self.text.bytes().take(keyword.span.start);
        1 + before.filter(|byte| *byte == b'\n').count()
    }

    fn stage(&self, name: &str) -> Option<&Stage> {
        let named = (self.stages.iter()).find(|stage| stage.name.eq_ignore_ascii_case(name));
        named.or_else(|| self.stages.get(name.parse::<usize>().ok()?))
    }
}

/// One source of a `COPY` or `ADD`.
#[derive(Clone)]
struct Transfer {
    line: usize,
    /// In the context; `None` if a build step or another image provides it.
    source: Option<String>,
    destination: String,
    is_from_stage: bool,
    is_match: bool,
}

#[derive(Clone, Default)]
pub(super) struct Stage {
    name: String,
    /// Of `ARG` and `ENV`.
    variables: Variables,
    /// The names that `ENV` has set.
    env: BTreeSet<String>,
    working_dir: Option<String>,
    entrypoint: Option<Start>,
    cmd: Option<Start>,
    has_own_cmd: bool,
    ports: Vec<u16>,
    transfers: Vec<Transfer>,
    pub(super) programs: Vec<GoProgram>,
    first_run: Option<usize>,
    warnings: Vec<(usize, String)>,
}

impl Stage {
    pub(super) fn new(from: &FromInstruction, context: &Context) -> Self {
        let base = context.globals.expand(&from.image.value, context);
        let base = base.and_then(|name| context.stage(&name)).cloned();
        let name = from.as_.as_ref().map(|(_, name)| name.value.to_string());
        Self {
            name: name.unwrap_or_default(),
            has_own_cmd: false,
            ..base.unwrap_or_default()
        }
    }

    fn expand(&self, text: &str, context: &Context) -> Option<String> {
        words::expand(text, context.escape, &self.variables)
    }

    fn absolute(&self, path: &str) -> String {
        resolve(self.working_dir.as_deref().unwrap_or("/"), path)
    }

    fn warn(&mut self, line: usize, text: impl Into<String>) {
        self.warnings.push((line, text.into()));
    }

    pub(super) fn apply(&mut self, instruction: &Instruction, context: &Context) {
        let line = |keyword| context.line(keyword);
        match instruction {
            Instruction::Arg(one) => self.declare(&one.arguments.value, context),
            Instruction::Env(one) => self.set(line(&one.env), &one.arguments.value, context),
            Instruction::Workdir(one) => match self.expand(&one.arguments.value, context) {
                Some(path) => self.working_dir = Some(self.absolute(&path)),
                None => self.warn(line(&one.workdir), "this directory depends on the build; check the paths under [image] and [files]"),
            },
            Instruction::Expose(one) => {
                let line = line(&one.expose);
                for word in &one.arguments {
                    let text = self.expand(&word.value, context).unwrap_or_default();
                    match text.to_ascii_lowercase().trim_end_matches("/tcp").parse() {
                        Ok(port @ 1..) => self.ports.push(port),
                        _ => self.warn(line, format!("{:?} is not a single TCP port, so it is not exposed", word.value)),
                    }
                }
            }
            Instruction::Cmd(one) => {
                self.cmd = Some(Start::new(line(&one.cmd), &one.arguments, context.escape));
                self.has_own_cmd = true;
            }
            Instruction::Entrypoint(one) => {
                let start = Start::new(line(&one.entrypoint), &one.arguments, context.escape);
                self.entrypoint = (!start.is_empty()).then_some(start);
                self.cmd = self.cmd.take().filter(|_| self.has_own_cmd);
            }
            Instruction::Copy(one) => self.copy(line(&one.copy), &one.options, &one.src, &one.dest.value, context),
            Instruction::Add(one) if one.src.iter().any(is_archive) => self.warn(line(&one.add), "archives are not unpacked; list their content under [files]"),
            Instruction::Add(one) => self.copy(line(&one.add), &one.options, &one.src, &one.dest.value, context),
            Instruction::Run(one) => self.first_run = self.first_run.or(Some(line(&one.run))),
            Instruction::Volume(one) => self.warn(line(&one.volume), "files here are lost with the pod; name a PersistentVolumeClaim under [volumes]"),
            Instruction::Healthcheck(one) if matches!(one.arguments, HealthcheckArguments::Cmd { .. }) => {
                self.warn(line(&one.healthcheck), "HEALTHCHECK does not run, as in Kubernetes; a pod is ready when its port accepts connections");
            }
            Instruction::Stopsignal(one) if !["SIGTERM", "15"].contains(&&*one.arguments.value) => {
                self.warn(line(&one.stopsignal), "the stop signal is always SIGTERM");
            }
            // A sandbox has no users, and labels do not affect a container.
            _ => {}
        }
    }

    /// Notes the Go programs that a script of a `RUN` builds.
    pub(super) fn build_programs(&mut self, line: usize, script: &str, context: &Context) {
        let builds = go_build::commands(script, &self.variables);
        for build in builds.iter().take(PROGRAMS_MAX) {
            let origin = |path: &str| self.origin(path, context);
            let built =
                programs::built((line, build), &self.absolute("."), context.entries, origin);
            self.programs.extend(built);
        }
        self.programs.truncate(PROGRAMS_MAX);
    }

    fn declare(&mut self, text: &str, context: &Context) {
        for word in words::split(text, context.escape) {
            let (name, value) = match word.split_once('=') {
                Some((name, value)) => (name, Some(self.expand(value, context))),
                None => (word, context.globals.variables.get(word).cloned()),
            };
            if let Some(value) = value.filter(|_| !self.env.contains(name)) {
                let has_room = self.variables.len() < VARIABLES_MAX;
                self.variables
                    .insert(name.to_owned(), value.filter(|_| has_room));
            }
        }
    }

    fn set(&mut self, line: usize, text: &str, context: &Context) {
        let words = words::split(text, context.escape);
        let pairs = match text.split_once(char::is_whitespace) {
            Some((name, value)) if !name.contains('=') => Some(vec![(name, value.trim_start())]),
            _ => words.iter().map(|word| word.split_once('=')).collect(),
        };
        let Some(pairs) = pairs else {
            return self.warn(line, "expected ENV NAME=VALUE");
        };
        // All values see the variables as they were before the instruction.
        let values = Vec::from_iter(pairs.iter().map(|(_, value)| self.expand(value, context)));
        for ((name, _), value) in pairs.into_iter().zip(values) {
            let is_plain = values::env(name, "").is_ok() && !name.contains(['$', '"', '\'']);
            let value = value.filter(|_| is_plain && self.variables.len() < VARIABLES_MAX);
            if value.is_none() && name != "PATH" {
                self.warn(
                    line,
                    format!("the value of {name:?} depends on the build; set it under [image.env]"),
                );
            }
            self.variables.insert(name.to_owned(), value);
            self.env.insert(name.to_owned());
        }
    }

    fn copy(
        &mut self,
        line: usize,
        flags: &[Flag],
        sources: &[Source],
        target: &str,
        context: &Context,
    ) {
        let flag = |name| flags.iter().find(|flag| flag.name.value == name);
        let from = flag("from").and_then(|flag| flag.value.as_ref());
        let is_plain = flag("exclude").or(flag("parents")).is_none();
        let target = self.expand(target, context).filter(|_| is_plain);
        for source in sources {
            let path = match source {
                Source::Path(path) => self.expand(&path.value, context),
                _ => None,
            };
            let (Some(path), Some(target)) = (path, &target) else {
                return self.warn(
                    line,
                    "this copy is left out; list the files that the service reads under [files]",
                );
            };
            let path = resolve("/", &path);
            if from.is_some() && SYSTEM_FILES.contains(&path.as_str()) {
                continue;
            }
            let stage = from.and_then(|name| context.stage(&name.value));
            let is_match = wildcard::is_pattern(&path) && self.transfers.len() < TRANSFERS_MAX;
            let matches = match from {
                _ if !is_match => None,
                Some(_) => stage.and_then(|stage| wildcard::select(&path, stage.paths(context))),
                None => {
                    wildcard::select(&path, context.entries.keys().map(|one| resolve("/", one)))
                }
            };
            let directory = self.absolute(target);
            let to = (
                &*directory,
                target.ends_with('/') || self.is_directory(&directory),
            );
            let built = stage.iter().flat_map(|stage| &stage.programs);
            let copies = Vec::from_iter(built.filter_map(|one| programs::copied(one, &path, to)));
            self.programs.extend(copies);
            self.programs.truncate(PROGRAMS_MAX);
            let paths = matches.unwrap_or_else(|| [path].into());
            let is_directory =
                target.ends_with('/') || paths.len() > 1 || self.is_directory(&directory);
            for path in paths {
                let source = match from {
                    Some(_) => stage.and_then(|stage| stage.origin(&path, context)),
                    None => Some(path[1..].to_owned()),
                };
                let entry = source.as_ref().and_then(|path| context.entries.get(path));
                let destination = match is_directory && entry != Some(&Entry::Directory) {
                    true => resolve(&directory, file_name(&path)),
                    false => directory.clone(),
                };
                self.transfers.push(Transfer {
                    line,
                    source: entry.and(source),
                    destination,
                    is_from_stage: from.is_some(),
                    is_match,
                });
            }
        }
    }

    /// The paths at which this stage has files and directories of the context.
    fn paths(&self, context: &Context) -> impl Iterator<Item = String> {
        let known = (self.transfers.iter())
            .filter_map(|one| Some((one.source.as_ref()?, &one.destination)));
        known.flat_map(|(source, destination)| {
            (context.entries.range(source.clone()..))
                .take_while(move |(path, _)| path.starts_with(source))
                .filter_map(move |(path, _)| Path::new(path).strip_prefix(source).ok()?.to_str())
                .map(move |rest| resolve(destination, rest))
        })
    }

    /// Whether a directory is known to exist.
    fn is_directory(&self, path: &str) -> bool {
        let mut parents =
            (self.transfers.iter()).filter_map(|one| Path::new(&one.destination).parent());
        [
            "/bin",
            "/etc",
            "/opt",
            "/srv",
            "/tmp",
            "/usr/bin",
            "/usr/local/bin",
        ]
        .contains(&path)
            || Path::new(&self.absolute(".")).starts_with(path)
            || parents.any(|parent| parent.starts_with(path))
    }

    /// The path in the context from which this stage got `path`.
    fn origin(&self, path: &str, context: &Context) -> Option<String> {
        for transfer in self.transfers.iter().rev() {
            if let Ok(rest) = Path::new(path).strip_prefix(&transfer.destination) {
                let source = resolve(transfer.source.as_ref()?, rest.to_str()?);
                if context.entries.contains_key(&source[1..]) {
                    return Some(source[1..].to_owned());
                }
            }
        }
        None
    }

    /// `None` unless the command line starts the built program directly.
    fn command_line(&self) -> Option<(Vec<String>, Vec<String>)> {
        let words = |start: Option<&Start>| start.map_or(Some(Vec::new()), |one| one.words.clone());
        let cmd = match (&self.entrypoint, &self.cmd) {
            (Some(entrypoint), _) if entrypoint.is_shell => None,
            (Some(_), Some(cmd)) if cmd.is_shell => return None,
            (_, cmd) => cmd.as_ref(),
        };
        let (entrypoint, cmd) = (words(self.entrypoint.as_ref())?, words(cmd)?);
        let word = entrypoint.first().or(cmd.first())?;
        let name = file_name(word);
        let is_script = name.ends_with(".sh")
            || self.transfers.iter().any(|one| {
                !one.is_from_stage && one.source.is_some() && file_name(&one.destination) == name
            });
        (names_program(word) && !is_script && !is_wrapper(word) && !LAUNCHERS.contains(&name))
            .then_some((entrypoint, cmd))
    }

    pub(super) fn finish(mut self) -> Dockerfile {
        let command_line = self.command_line();
        if let (None, Some(start)) = (
            &command_line,
            self.entrypoint.as_ref().or(self.cmd.as_ref()),
        ) {
            self.warn(start.line, "no shell, script or launcher runs, and the program starts without arguments; list it and its arguments as `cmd` under [image]");
        }
        if let Some(line) = self.first_run {
            self.warn(line, "no RUN is executed; if one creates files that the service reads, use `command` under [build], and [files]");
        }
        let (entrypoint, cmd) = command_line.unwrap_or_default();
        // There are no other programs to find.
        self.env.remove("PATH");
        let env = self.env.iter();
        let env = env.filter_map(|name| Some((name.clone(), self.variables.get(name)?.clone()?)));
        let config = ImageConfig {
            entrypoint,
            cmd,
            env: env.collect(),
            working_dir: self.working_dir.take().filter(|path| path != "/"),
        };
        let (program, mut files) = (config.program_path(), Vec::new());
        let bare_name = config.first_word().filter(|word| !word.contains('/'));
        for Transfer {
            line,
            source,
            destination,
            is_match,
            ..
        } in std::mem::take(&mut self.transfers)
        {
            match source {
                _ if program.as_ref() == Some(&destination) || is_wrapper(&destination) => {}
                None if self.programs.iter().any(|one| one.path.as_ref() == Some(&destination)) => {}
                None if bare_name == Some(file_name(&destination)) => {}
                Some(source) => files.push(Copied { line, source, destination, is_match }),
                None if is_match => self.warn(line, "its pattern matches no files of the project, or too many; list those that the service reads under [files]"),
                None => self.warn(line, format!("{destination:?} is left out, because its source was not found in the project; if the service reads it, list it under [files]")),
            }
        }
        Dockerfile {
            config,
            ports: self.ports,
            files,
            warnings: self.warnings,
            run_words: Vec::new(),
        }
    }
}

fn is_archive(source: &Source) -> bool {
    matches!(source, Source::Path(path) if path.value.contains(".tar") || path.value.ends_with(".tgz"))
}
