//! What the last stage of a Dockerfile gives its containers, as far as that is certain without a build.
//!
//! Follows <https://docs.docker.com/reference/dockerfile/>. A base image is assumed to set no entrypoint or working directory.

pub(crate) mod details;
pub(crate) mod go_build;
mod programs;
mod stage;
mod start;
#[cfg(test)]
pub(crate) mod tests;
mod wildcard;
pub(crate) mod words;

use std::collections::BTreeMap;

use parse_dockerfile::{Command, Instruction};

use self::details::Details;
use self::go_build::GoProgram;
use self::stage::{Context, Stage};
use crate::image::ImageConfig;
use crate::reader::Invalid;

/// Stages copy each other's state, so their number is limited too.
const BYTES_MAX: usize = 64 << 10;
const STAGES_MAX: usize = 64;

/// The type of a path in the build context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    File,
    Directory,
}

/// A file or directory of the build context that the image has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copied {
    pub line: usize,
    /// Relative to the context, and empty for all of it.
    pub source: String,
    /// Absolute.
    pub destination: String,
    /// Whether a wildcard has selected it.
    pub is_match: bool,
}

/// The result of a build.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Dockerfile {
    pub config: ImageConfig,
    /// The exposed TCP ports.
    pub ports: Vec<u16>,
    pub files: Vec<Copied>,
    /// Lines whose effect is missing from the other fields, each with the reason.
    pub warnings: Vec<(usize, String)>,
    /// The words of every stage's `RUN`, unexpanded.
    pub run_words: Vec<String>,
}

/// The parser rejects `ENTRYPOINT []`, which means the same as one empty word.
fn fill_empty_entrypoint(line: &str) -> &str {
    match &*String::from_iter(line.split_whitespace()).to_ascii_lowercase() {
        "entrypoint[]" => r#"ENTRYPOINT [""]"#,
        _ => line,
    }
}

impl Dockerfile {
    /// `entries` are the relative paths of the build context, whose root is the empty one.
    ///
    /// # Errors
    /// If it cannot be parsed, or the file is too large.
    pub fn parse(text: &str, entries: &BTreeMap<String, Entry>) -> Result<Self, Invalid> {
        read(text, entries).map(|(dockerfile, _)| dockerfile)
    }
}

pub(crate) fn read(
    text: &str,
    entries: &BTreeMap<String, Entry>,
) -> Result<(Dockerfile, Details), Invalid> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let text = Vec::from_iter(
        text.split('\n')
            .map(str::trim_end)
            .map(fill_empty_entrypoint),
    )
    .join("\n");
    let parsed = parse_dockerfile::parse(&text).map_err(|error| Invalid {
        line: error.line().max(1),
        message: "it cannot be parsed".to_owned(),
    })?;
    if text.len() > BYTES_MAX || parsed.stages().len() > STAGES_MAX {
        let message = format!("it has over {BYTES_MAX} bytes or {STAGES_MAX} stages");
        return Err(Invalid { line: 1, message });
    }
    let escape = parsed.parser_directives.escape.as_ref();
    let mut context = Context {
        text: &text,
        escape: escape.map_or('\\', |one| one.value.value),
        entries,
        globals: Stage::default(),
        stages: Vec::new(),
    };
    let (mut stage, mut run_words) = (Stage::default(), Vec::new());
    for (index, instruction) in parsed.instructions.iter().enumerate() {
        if let Instruction::From(from) = instruction {
            match index == parsed.global_args().len() {
                true => context.globals = stage,
                false => context.stages.push(stage),
            }
            stage = Stage::new(from, &context);
            continue;
        }
        if let Instruction::Run(run) = instruction {
            let mut texts = Vec::from_iter(run.here_docs.iter().map(|doc| &*doc.value));
            match &run.arguments {
                Command::Shell(script) => texts.push(script.value),
                Command::Exec(list) => texts.extend(list.value.iter().map(|one| &*one.value)),
                _ => {}
            }
            for text in &texts {
                stage.build_programs(context.line(&run.run), text, &context);
            }
            let words = texts.into_iter().flat_map(str::split_whitespace);
            run_words.extend(words.map(|word| word.trim_matches(['"', '\'', ';']).to_owned()));
        }
        stage.apply(instruction, &context);
    }
    let mut programs = stage.programs.clone();
    for earlier in context.stages.iter().flat_map(|stage| &stage.programs) {
        if !programs.iter().any(|one| one.package == earlier.package) {
            let path = None;
            programs.push(GoProgram {
                path,
                ..earlier.clone()
            });
        }
    }
    let (dockerfile, details) = stage.finish();
    Ok((
        Dockerfile {
            run_words,
            ..dockerfile
        },
        Details {
            programs,
            ..details
        },
    ))
}
