//! The commands that a process manager starts.

use crate::tree::file_name;

/// A command in a manager's arguments or in its configuration file.
pub(super) struct Managed {
    /// Of the file, counted from 1.
    pub(super) line: usize,
    pub(super) script: String,
    pub(super) is_background: bool,
    pub(super) is_conditional: bool,
    /// `None` if their number is not known.
    pub(super) copies: Option<u32>,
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
                copies: Some(1),
            });
        }
    }
    found
}

/// Each program of supervisord, with its variables and its directory. See <https://supervisord.org/configuration.html>.
pub(super) fn of_supervisord(text: &str) -> Vec<Managed> {
    let text = unfolded(text);
    let entries = Vec::from_iter(ini_entries(&text));
    let sections = Vec::from_iter(entries.chunk_by(|_, (_, key, _)| !key.starts_with('[')));
    let variables = |section: &[(usize, &str, &str)]| {
        let lists = section.iter().filter(|(_, key, _)| *key == "environment");
        String::from_iter(lists.map(|(_, _, list)| assignments(list)))
    };
    let shared = sections
        .iter()
        .copied()
        .find(|section| section[0].1 == "[supervisord]");
    let shared = shared.map(variables).unwrap_or_default();
    let programs = sections
        .into_iter()
        .filter(|section| section[0].1.starts_with("[program:"));
    let managed = programs.filter_map(|section| {
        let entry = |name| section.iter().find(|(_, key, _)| *key == name);
        let get = |name| entry(name).map(|(_, _, value)| *value);
        let is_off = |name| {
            get(name).map(|value| ["false", "no", "off", "0"].contains(&&*value.to_lowercase()))
        };
        let (line, _, command) = entry("command")?;
        let directory = get("directory").map(|path| format!("cd {path} && "));
        let script = directory.unwrap_or_default() + &shared + &variables(section) + command;
        Some(Managed {
            line: *line,
            script: with_variables(&script),
            // Such a program runs once.
            is_background: is_off("autorestart") != Some(true),
            is_conditional: is_off("autostart") == Some(true)
                || get("autostart").is_some_and(|value| value.contains('%')),
            copies: get("numprocs").unwrap_or("1").parse().ok(),
        })
    });
    managed.collect()
}

/// Removes comments after values, and moves a value's continuation lines to its first line. The number of lines stays.
fn unfolded(text: &str) -> String {
    let (mut lines, mut open) = (Vec::<String>::new(), None::<(usize, usize)>);
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = line.split(" ;").next().unwrap_or_default().trim();
        lines.push(String::new());
        if line.is_empty() || line.starts_with([';', '#']) {
            continue;
        }
        let (index, own) = open
            .filter(|(_, own)| indent > *own)
            .unwrap_or((lines.len() - 1, indent));
        lines[index].extend([" ", line]);
        open = (!line.starts_with('[')).then_some((index, own));
    }
    lines.join("\n")
}

/// `A="1,2",B=3` as the assignments before a shell's command.
fn assignments(list: &str) -> String {
    let mut quote = None::<char>;
    let is_separator = |c: char| {
        if "\"'".contains(c) && quote.is_none_or(|open| open == c) {
            quote = quote.xor(Some(c));
        }
        c == ',' && quote.is_none()
    };
    let pairs = list
        .split(is_separator)
        .filter_map(|pair| pair.split_once('='));
    String::from_iter(pairs.map(|(name, value)| {
        let value = value.trim().trim_matches(['"', '\'']).replace('\\', r"\\");
        let value = value
            .replace('"', "\\\"")
            .replace('$', r"\$")
            .replace('`', r"\`");
        format!("{}=\"{value}\" ", name.trim())
    }))
}

/// Replaces `%(ENV_A)s` with `${A}`. Other names, such as `process_num`, become variables whose values are not known.
fn with_variables(text: &str) -> String {
    let pieces = text.split("%%").map(|piece| {
        let mut parts = piece.split("%(");
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |text, part| {
            let (name, format) = part.split_once(')').unwrap_or((part, ""));
            let rest = format
                .split_once(['s', 'd'])
                .map_or(format, |(_, rest)| rest);
            format!("{text}${{{}}}{rest}", name.trim_start_matches("ENV_"))
        })
    });
    Vec::from_iter(pieces).join("%")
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
    // The runner expands a pattern, and no shell.
    let run = |script: &str| format!("npm run {}", script.replace('*', r"\*"));
    let commands = operands.filter_map(|word| match word.strip_prefix("npm:") {
        Some(script) => Some(run(script)),
        None if name != "concurrently" => Some(run(word)),
        // Other words are the values of options.
        None => word.contains(' ').then(|| word.clone()),
    });
    Some((commands.collect(), is_parallel))
}
