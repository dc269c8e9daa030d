//! Finds the commands that a start script runs, behind wrappers and in the project's other scripts.

use std::collections::BTreeSet;

use crate::shell::{self, Command};
use crate::tree::{Tree, extension, file_name, join};

/// Scripts can call each other, and themselves.
const SCRIPTS_MAX: usize = 16;

/// The command that a wrapper runs. An option with a separate value leaves a command that is not recognised.
fn unwrap<'a>(words: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let (first, rest) = words.split_first()?;
    let rest = match (file_name(first), rest) {
        ("exec" | "env" | "export" | "dumb-init" | "tini", rest)
        | ("gosu" | "su-exec", [_, rest @ ..])
        | ("poetry" | "uv" | "pipenv" | "pdm", ["run", rest @ ..]) => rest,
        _ => return None,
    };
    let is_flag = |word: &&&str| word.starts_with('-') && !word.contains('=');
    Some(&rest[rest.iter().take_while(is_flag).count()..])
}

/// The script in the arguments of `sh`.
fn of_shell<'a>(tree: &'a Tree, arguments: &[&'a str]) -> Option<&'a str> {
    let index = arguments
        .iter()
        .position(|word| !word.starts_with('-') && *word != "pipefail")?;
    let is_inline = |option: &&str| !option.starts_with("--") && option.contains('c');
    match arguments[..index].iter().any(is_inline) {
        true => Some(arguments[index]),
        false => script_at(tree, arguments[index]),
    }
}

/// Removes wrappers such as `poetry run`, and replaces each of the project's scripts with its commands. Collects the variables that they set.
pub(super) fn expand(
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
            let assignment = words.first().and_then(|word| word.split_once('='));
            if let Some((name, _)) = assignment.filter(|(name, _)| !name.starts_with('-')) {
                needs_shell = true;
                variables.insert(name.to_owned());
                words = &words[1..];
            } else if let Some(rest) = unwrap(words) {
                words = rest;
            } else {
                break;
            }
        }
        let script = match words {
            [] | ["set" | "echo", ..] => continue,
            [shell, rest @ ..] if matches!(file_name(shell), "sh" | "bash") => of_shell(tree, rest),
            ["." | "source", path, ..] | [path, ..] => script_at(tree, path),
        };
        // A file that cannot be read has no text.
        if let Some(script) = script.filter(|text| !text.is_empty() && scripts < SCRIPTS_MAX) {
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
