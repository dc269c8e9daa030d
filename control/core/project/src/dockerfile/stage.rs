//! The effect of each instruction on a build stage.

use std::collections::BTreeMap;
use std::path::Path;

use parse_dockerfile::{
    Flag, FromInstruction, HealthcheckArguments, Instruction, JsonOrStringArray, Keyword,
    RunInstruction, Source,
};

use super::details::{BuildStep, Definition, Details, Product};
use super::go_build::{self, GoProgram};
use super::programs::{self, PROGRAMS_MAX};
use super::start::{self, Start, file_name};
use super::words::{self, Variables};
use super::{Copied, Dockerfile, Entry, wildcard};
use crate::image::{ImageConfig, resolve};
use crate::values;

/// Containers have these files already, or no use for them.
const SYSTEM_FILES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/certs",
    "/usr/share/zoneinfo",
    "/etc/passwd",
    "/etc/group",
    "/tmp",
];
/// The usual directories that a build writes.
const OUTPUTS: &[&str] = &[
    "dist",
    "build",
    "out",
    ".output",
    "standalone",
    "node_modules",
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
    /// As [`Product::source`].
    expected: Option<String>,
    destination: String,
    is_foreign: bool,
    is_match: bool,
}

#[derive(Clone, Default)]
pub(super) struct Stage {
    name: String,
    /// Of `ARG` and `ENV`.
    variables: Variables,
    working_dir: Option<String>,
    entrypoint: Option<Start>,
    cmd: Option<Start>,
    has_own_cmd: bool,
    ports: Vec<u16>,
    transfers: Vec<Transfer>,
    pub(super) programs: Vec<GoProgram>,
    /// As [`Details::overlays`], for this stage.
    overlays: Vec<(usize, String, String)>,
    /// Without its programs and products.
    details: Details,
    warnings: Vec<(usize, String)>,
}

impl Stage {
    pub(super) fn new(from: &FromInstruction, context: &Context) -> Self {
        let base = context.globals.expand(&from.image.value, context);
        let base = base.and_then(|name| context.stage(&name)).cloned();
        let base = base.unwrap_or_else(|| {
            let mut stage = Self::default();
            stage.details.base = from.image.value.to_string();
            stage
        });
        let name = from.as_.as_ref().map(|(_, name)| name.value.to_string());
        Self {
            name: name.unwrap_or_default(),
            has_own_cmd: false,
            ..base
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
                self.entrypoint = (!start.words.is_empty()).then_some(start);
                self.cmd = self.cmd.take().filter(|_| self.has_own_cmd);
            }
            Instruction::Copy(one) => self.copy(line(&one.copy), &one.options, &one.src, &one.dest.value, context),
            Instruction::Add(one) if one.src.iter().any(is_archive) => self.warn(line(&one.add), "archives are not unpacked; list their content under [files]"),
            Instruction::Add(one) => self.copy(line(&one.add), &one.options, &one.src, &one.dest.value, context),
            Instruction::Run(one) => self.run(one, context),
            Instruction::Volume(one) => self.add_volumes(line(&one.volume), &one.arguments, context),
            Instruction::User(one) => {
                let is_root = matches!(one.arguments.value.split(':').next(), Some("root" | "0"));
                self.details.user_line = (!is_root).then(|| line(&one.user));
            }
            Instruction::Healthcheck(one) if matches!(one.arguments, HealthcheckArguments::Cmd { .. }) => {
                self.warn(line(&one.healthcheck), "HEALTHCHECK does not run, as in Kubernetes; a pod is ready when its port accepts connections");
            }
            Instruction::Stopsignal(one) if !["SIGTERM", "15"].contains(&&*one.arguments.value) => {
                self.warn(line(&one.stopsignal), "the stop signal is always SIGTERM");
            }
            // Labels do not affect a container, and `ONBUILD` concerns other images.
            _ => {}
        }
    }

    fn run(&mut self, run: &RunInstruction, context: &Context) {
        let mounts = run.options.iter().filter_map(|flag| flag.value.as_ref());
        for option in mounts.flat_map(|mount| mount.value.split(',')) {
            if let Some(stage) = option
                .strip_prefix("from=")
                .and_then(|name| context.stage(name))
            {
                self.depend_on(stage);
            }
        }
        let step = BuildStep {
            words: start::words(&run.arguments, &run.here_docs, context.escape),
            directory: self.expected(&self.absolute(".")).unwrap_or_default(),
            is_final: true,
        };
        self.details.steps.insert(context.line(&run.run), step);
    }

    fn depend_on(&mut self, other: &Self) {
        for overlay in other.overlays.iter().chain(&other.details.overlays) {
            if !self.details.overlays.contains(overlay) {
                self.details.overlays.push(overlay.clone());
            }
        }
        for (line, step) in &other.details.steps {
            let earlier = || BuildStep {
                is_final: false,
                ..step.clone()
            };
            self.details.steps.entry(*line).or_insert_with(earlier);
        }
        for (name, definition) in other
            .details
            .build_variables
            .iter()
            .chain(&other.details.variables)
        {
            if self.details.build_variables.len() < VARIABLES_MAX {
                self.details
                    .build_variables
                    .insert(name.clone(), definition.clone());
            }
        }
    }

    fn add_volumes(&mut self, line: usize, paths: &JsonOrStringArray<'_, 1>, context: &Context) {
        let paths = match paths {
            JsonOrStringArray::Json(list) => &list.value,
            JsonOrStringArray::String(list) => list,
        };
        for path in paths {
            match self.expand(&path.value, context) {
                Some(path) => self.details.volumes.push((line, self.absolute(&path))),
                None => self.warn(line, "this volume's path depends on the build; name it with a PersistentVolumeClaim under [volumes]"),
            }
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
            if let Some(value) = value.filter(|_| !self.details.variables.contains_key(name)) {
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
            self.variables.insert(name.to_owned(), value.clone());
            self.details
                .variables
                .insert(name.to_owned(), Definition { line, value });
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
        let from = from.map(|name| {
            context
                .globals
                .expand(&name.value, context)
                .unwrap_or_default()
        });
        let stage = from
            .as_ref()
            .filter(|name| !name.is_empty())
            .and_then(|name| context.stage(name));
        if let Some(stage) = stage {
            self.depend_on(stage);
        }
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
            let is_directory = target.ends_with('/')
                || paths.len() > 1
                || self.is_directory(&directory)
                || self
                    .origin(&directory, context)
                    .is_some_and(|path| context.entries.get(&path) == Some(&Entry::Directory));
            for path in paths {
                let source = match from {
                    Some(_) => stage.and_then(|stage| stage.origin(&path, context)),
                    None => Some(path[1..].to_owned()),
                };
                let expected = match stage {
                    Some(stage) => stage.expected(&path),
                    None => source.clone(),
                };
                let entry = source.as_ref().and_then(|path| context.entries.get(path));
                // A build's output without an extension may be a program, or a directory.
                let is_output = entry.is_none() && OUTPUTS.contains(&file_name(&path));
                let destination =
                    match is_directory && !is_output && entry != Some(&Entry::Directory) {
                        true => resolve(&directory, file_name(&path)),
                        false => directory.clone(),
                    };
                if from.is_none() && !is_match && entry == Some(&Entry::File) {
                    self.note_overlay(line, &path[1..], &destination, context);
                }
                self.transfers.push(Transfer {
                    line,
                    source: entry.and(source),
                    expected,
                    destination,
                    is_foreign: from.is_some() && stage.is_none(),
                    is_match,
                });
            }
        }
    }

    fn note_overlay(&mut self, line: usize, source: &str, destination: &str, context: &Context) {
        let directory = self.origin(&resolve(destination, ".."), context);
        let target =
            directory.map(|directory| resolve(&directory, file_name(destination))[1..].to_owned());
        if let Some(target) = target.filter(|target| target != source) {
            self.overlays.push((line, source.to_owned(), target));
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

    /// Where `path` of this stage would be in the context, whether or not that has it.
    fn expected(&self, path: &str) -> Option<String> {
        let below = |source: &str, directory: &Path| {
            let rest = Path::new(path).strip_prefix(directory).ok()?.to_str()?;
            Some(resolve(source, rest)[1..].to_owned())
        };
        let known = || {
            self.transfers.iter().rev().filter_map(|one| {
                Some((
                    one.source.as_ref().or(one.expected.as_ref())?,
                    Path::new(&one.destination),
                ))
            })
        };
        let working_dir = self.absolute(".");
        // A manifest shows which directory of the context the working directory stands for.
        let beside = known().find(|(source, destination)| {
            destination.parent() == Some(Path::new(&working_dir))
                && file_name(source) == "package.json"
        });
        let root = beside.and_then(|(source, _)| Path::new(source).parent()?.to_str());
        let copied = known().find_map(|(source, destination)| below(source, destination));
        copied.or_else(|| {
            below(
                root.unwrap_or_default(),
                Path::new(self.working_dir.as_ref()?),
            )
        })
    }

    pub(super) fn finish(mut self) -> (Dockerfile, Details) {
        self.details.start_line = self
            .entrypoint
            .as_ref()
            .or(self.cmd.as_ref())
            .map(|one| one.line);
        // An entrypoint in the shell form ignores `CMD`.
        let cmd = self
            .cmd
            .filter(|_| !self.entrypoint.as_ref().is_some_and(|one| one.is_shell));
        let env = self.details.variables.iter();
        let env = env.filter_map(|(name, one)| Some((name.clone(), one.value.clone()?)));
        let config = ImageConfig {
            entrypoint: self.entrypoint.map(|one| one.words).unwrap_or_default(),
            cmd: cmd.map(|one| one.words).unwrap_or_default(),
            env: env.collect(),
            working_dir: self.working_dir.filter(|path| path != "/"),
        };
        let mut files = Vec::new();
        for Transfer {
            line,
            source,
            expected,
            destination,
            is_foreign,
            is_match,
        } in self.transfers
        {
            match source {
                Some(source) => files.push(Copied {
                    line,
                    source,
                    destination,
                    is_match,
                }),
                None => self.details.products.push(Product {
                    line,
                    source: expected,
                    destination,
                    is_foreign,
                    is_match,
                }),
            }
        }
        let dockerfile = Dockerfile {
            config,
            ports: self.ports,
            files,
            warnings: self.warnings,
            run_words: Vec::new(),
        };
        (dockerfile, self.details)
    }
}

fn is_archive(source: &Source) -> bool {
    matches!(source, Source::Path(path) if path.value.contains(".tar") || path.value.ends_with(".tgz"))
}
