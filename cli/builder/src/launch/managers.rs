//! The commands that a process manager starts.

use crate::tree::file_name;

/// A command in a manager's arguments or in its configuration file.
pub(super) struct Managed {
    /// Of the file, counted from 1.
    pub(super) line: usize,
    pub(super) script: String,
    pub(super) is_background: bool,
    pub(super) is_conditional: bool,
}

/// The keys and values of a file in the INI format, with their lines. A section's header is a key without a value.
pub(crate) fn ini_entries(text: &str) -> impl Iterator<Item = (usize, &str, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with([';', '#']));
    lines.map(|(number, line)| {
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        (number, key.trim(), value.trim())
    })
}

/// Whether uWSGI runs the value of this option as a command.
pub(crate) fn is_uwsgi_command(key: &str, value: &str) -> bool {
    key == "attach-daemon"
        || key.starts_with("exec-")
        || key.starts_with("hook-") && value.starts_with("exec:")
}

pub(super) fn of_uwsgi(text: &str) -> Vec<Managed> {
    let (mut found, mut is_conditional) = (Vec::new(), false);
    for (line, key, value) in ini_entries(text) {
        is_conditional = key.starts_with("if-") || is_conditional && key != "endif";
        if is_uwsgi_command(key, value) {
            // The value of the condition.
            let script = value.trim_start_matches("exec:").replace("%(_)", "$_");
            found.push(Managed {
                line,
                script,
                is_background: key == "attach-daemon",
                is_conditional,
            });
        }
    }
    found
}

/// Each program of supervisord, with the variables and the directory of its section.
pub(super) fn of_supervisord(text: &str) -> Vec<Managed> {
    let entries = Vec::from_iter(ini_entries(text));
    let sections = entries.chunk_by(|_, (_, key, _)| !key.starts_with('['));
    let programs = sections.filter(|section| section[0].1.starts_with("[program:"));
    let managed = programs.filter_map(|section| {
        let get = |name| section.iter().find(|(_, key, _)| *key == name);
        let (line, _, command) = get("command")?;
        let directory = get("directory").map(|(_, _, path)| format!("cd {path} && "));
        let variables = get("environment").map(|(_, _, list)| list.replace(',', " ") + " ");
        Some(Managed {
            line: *line,
            script: directory.unwrap_or_default() + &variables.unwrap_or_default() + command,
            is_background: true,
            is_conditional: get("autostart").is_some_and(|(_, _, value)| *value != "true"),
        })
    });
    managed.collect()
}

/// The commands in the arguments of a program that runs several scripts of a `package.json`, and whether they run at once.
pub(super) fn of_script_runner(words: &[String]) -> Option<(Vec<String>, bool)> {
    let name = file_name(words.first()?);
    let is_parallel = match name {
        "run-p" | "concurrently" => true,
        "run-s" | "npm-run-all" => words
            .iter()
            .any(|word| word == "-p" || word == "--parallel"),
        _ => return None,
    };
    let operands = words[1..].iter().filter(|word| !word.starts_with('-'));
    let commands = operands.filter_map(|word| match word.strip_prefix("npm:") {
        Some(script) => Some(format!("npm run {script}")),
        None if name != "concurrently" => Some(format!("npm run {word}")),
        // Other words are the values of options.
        None => word.contains(' ').then(|| word.clone()),
    });
    Some((commands.collect(), is_parallel))
}
