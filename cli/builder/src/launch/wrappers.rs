//! Programs that only start the command in their arguments, and commands that leave nothing to take over.

use crate::tree::file_name;

/// Commands of a shell, and those that only print, wait, or set what a sandbox lacks, such as owners.
const WITHOUT_EFFECT: &[&str] = &[
    ":", "[", "[[", "test", "true", "false", "set", "shopt", "shift", "unset", "readonly", "local",
    "trap", "wait", "exit", "return", "break", "continue", "read", "command", "which", "type",
    "echo", "printf", "cat", "ls", "pwd", "date", "id", "whoami", "printenv", "sleep", "umask",
    "ulimit", "chown", "chgrp", "chmod", "useradd", "adduser", "usermod", "groupadd", "addgroup",
    "groupmod", "getent", "setcap", "kill",
];

pub(super) fn has_no_effect(words: &[String]) -> bool {
    let is_query = matches!(words, [_, option] if ["--version", "-V"].contains(&option.as_str()));
    let exports = words
        .iter()
        .any(|word| word.starts_with('-') && word.contains('x'));
    is_query || words[0] == "declare" && !exports || WITHOUT_EFFECT.contains(&file_name(&words[0]))
}

/// The number of words before the command that a wrapper runs. An unknown option with a separate value leaves a command that is not recognised.
pub(super) fn length(words: &[String]) -> Option<usize> {
    let name = file_name(words.first()?);
    let second = words.get(1).map_or("", String::as_str);
    let own = match (name, second) {
        ("gosu" | "su-exec", _)
        | ("poetry" | "uv" | "pipenv" | "pdm" | "hatch" | "rye", "run")
        | ("npm" | "pnpm" | "yarn", "exec") => 2,
        ("exec" | "env" | "cross-env" | "npx" | "nohup" | "time" | "sudo" | "setpriv", _)
        | ("tini" | "tini-static" | "docker-init" | "dumb-init" | "catatonit", _) => 1,
        _ => return None,
    };
    let options = words
        .get(own..)?
        .iter()
        .take_while(|word| word.starts_with('-'));
    // This option of dumb-init and of tini changes signals or exit codes.
    if options
        .clone()
        .any(|word| ["--rewrite", "-r", "-e"].contains(&word.as_str()))
    {
        return None;
    }
    let separator = options.clone().position(|word| word == "--");
    Some(own + separator.map_or(options.count(), |index| index + 1))
}

/// The number of words of a program that does something itself, and then runs the command after `--`.
pub(super) fn prelude_length(words: &[String]) -> Option<usize> {
    let name = file_name(words.first()?);
    let is_prelude = name.starts_with("wait")
        || ["dotenv", "dotenvx", "dockerize", "doppler", "infisical"].contains(&name);
    words
        .iter()
        .position(|word| word == "--")
        .filter(|_| is_prelude)
}
