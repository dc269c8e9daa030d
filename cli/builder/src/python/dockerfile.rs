//! The commands that start a Dockerfile's last stage. `docker::read` omits those that need a shell.

use std::collections::BTreeSet;

use parse_dockerfile::{Command as Form, Dockerfile, Instruction};

use crate::shell::{self, Command};
use crate::tree::{extension, file_name};

/// Adds the names of the stage's variables to `variables`. The error is the line that cannot be parsed.
pub(super) fn commands(
    text: &str,
    variables: &mut BTreeSet<String>,
) -> Result<Vec<Command>, usize> {
    // The parser rejects `ENTRYPOINT []`, which means the same as one empty word.
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim_end);
    let text = Vec::from_iter(lines).join("\n").replace(" []", r#" [""]"#);
    let parsed = parse_dockerfile::parse(&text).map_err(|error| error.line().max(1))?;
    let escape = parsed.parser_directives.escape.as_ref();
    let escape = escape.map_or('\\', |one| one.value.value);
    let (mut entrypoint, mut cmd) = (Vec::new(), Vec::new());
    for stage in ancestry(&parsed) {
        let mut has_own_cmd = false;
        for instruction in stage {
            match instruction {
                Instruction::Cmd(one) => (cmd, has_own_cmd) = (words(&one.arguments, escape), true),
                Instruction::Entrypoint(one) => {
                    entrypoint = words(&one.arguments, escape);
                    if !has_own_cmd {
                        cmd.clear();
                    }
                }
                Instruction::Env(one) => variables.extend(names(&one.arguments.value)),
                _ => {}
            }
        }
    }
    // Such a script usually ends with `exec "$@"`.
    let is_script =
        |word: &String| extension(word) == "sh" || file_name(word).ends_with("entrypoint");
    let lists = match entrypoint
        .iter()
        .take_while(|word| *word != "-c")
        .any(is_script)
    {
        true => vec![entrypoint, cmd],
        false => vec![[entrypoint, cmd].concat()],
    };
    Ok(Vec::from_iter(lists.into_iter().map(|words| Command {
        words,
        needs_shell: false,
    })))
}

/// The last stage, after those that it starts from.
fn ancestry<'a, 'b>(parsed: &'b Dockerfile<'a>) -> Vec<&'b [Instruction<'a>]> {
    let (mut stages, mut base) = (Vec::new(), None::<&str>);
    for stage in Vec::from_iter(parsed.stages()).into_iter().rev() {
        let name = stage.from.as_.as_ref().map_or("", |(_, name)| &name.value);
        if base.is_none_or(|base| base.eq_ignore_ascii_case(name)) {
            stages.push(stage.instructions);
            base = Some(&stage.from.image.value);
        }
    }
    stages.reverse();
    stages
}

fn words(form: &Form<'_>, escape: char) -> Vec<String> {
    match form {
        Form::Exec(list) => {
            let words = list.value.iter().map(|word| word.value.to_string());
            words.skip_while(String::is_empty).collect()
        }
        Form::Shell(script) => {
            let lines = script
                .value
                .lines()
                .filter(|line| !line.trim_start().starts_with('#'));
            let script = lines.map(|line| line.strip_suffix(escape).unwrap_or(line));
            vec!["sh".to_owned(), "-c".to_owned(), script.collect()]
        }
        _ => Vec::new(),
    }
}

/// In `NAME=VALUE ...` or `NAME VALUE`.
fn names(arguments: &str) -> Vec<String> {
    match arguments.split_whitespace().next() {
        Some(name) if !name.contains('=') => vec![name.to_owned()],
        // These characters are plain text here.
        _ => shell::commands(&arguments.replace([';', '&', '|', '<'], "_"))
            .iter()
            .flat_map(|command| &command.words)
            .filter_map(|word| Some(word.split_once('=')?.0.to_owned()))
            .collect(),
    }
}
