//! The words of an `ENTRYPOINT` or `CMD`, without the wrappers that a sandbox does not need.

use parse_dockerfile::Command;

use super::words;

/// They forward signals and reap child processes.
const INITS: &[&str] = &[
    "tini",
    "tini-static",
    "docker-init",
    "dumb-init",
    "catatonit",
];
/// Their first argument is a user.
const USER_SWITCHES: &[&str] = &["gosu", "su-exec"];

#[derive(Clone)]
pub(super) struct Start {
    pub(super) line: usize,
    /// `None` if it needs a shell.
    pub(super) words: Option<Vec<String>>,
    pub(super) is_shell: bool,
}

impl Start {
    pub(super) fn new(line: usize, command: &Command, escape: char) -> Self {
        let shell = |script: &str| (words::plain_command(script).map(unwrapped), true);
        let (words, is_shell) = match command {
            Command::Exec(list) => {
                let list = unwrapped(
                    list.value
                        .iter()
                        .map(|word| word.value.to_string())
                        .collect(),
                );
                match Vec::from_iter(list.iter().map(String::as_str))[..] {
                    ["sh" | "/bin/sh", "-c", script] => shell(script),
                    _ => (Some(list.clone()), false),
                }
            }
            Command::Shell(script) => {
                shell(script.value.replace(&format!("{escape}\n"), "").trim())
            }
            _ => (None, true),
        };
        Self {
            line,
            words,
            is_shell,
        }
    }

    /// Whether, as an entrypoint, it leaves the whole command line to `CMD`.
    pub(super) fn is_empty(&self) -> bool {
        !self.is_shell && self.words.iter().flatten().all(String::is_empty)
    }
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

pub(super) fn is_wrapper(path: &str) -> bool {
    INITS.contains(&file_name(path)) || USER_SWITCHES.contains(&file_name(path))
}

fn unwrapped(mut words: Vec<String>) -> Vec<String> {
    while let Some(length) = wrapper_length(&words) {
        words.drain(..length);
    }
    words
}

/// `None` also for a wrapper that changes signals or exit codes.
fn wrapper_length(words: &[String]) -> Option<usize> {
    let name = file_name(words.first().filter(|word| is_wrapper(word))?);
    if USER_SWITCHES.contains(&name) {
        return words.get(1).map(|_| 2);
    }
    let is_harmless = |word: &&String| match word.strip_prefix('-') {
        Some("-single-child" | "-verbose") => true,
        letters => letters.is_some_and(|all| all.chars().all(|c| "cgsvw".contains(c))),
    };
    let length = 1 + words[1..].iter().take_while(is_harmless).count();
    match &words[length..] {
        [next, ..] if next == "--" => Some(length + 1),
        [next, ..] if next.starts_with('-') => None,
        // Whether tini removes a later separator depends on its C library.
        rest if rest.iter().any(|word| word == "--") => None,
        _ => Some(length),
    }
}
