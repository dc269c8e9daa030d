//! The command line of a `RUN`, `ENTRYPOINT` or `CMD`.

use parse_dockerfile::{Command, HereDoc};

#[derive(Clone)]
pub(super) struct Start {
    pub(super) line: usize,
    pub(super) words: Vec<String>,
    pub(super) is_shell: bool,
}

impl Start {
    pub(super) fn new(line: usize, command: &Command, escape: char) -> Self {
        Self {
            line,
            words: words(command, &[], escape),
            is_shell: !matches!(command, Command::Exec(_)),
        }
    }
}

/// As Docker records them, except that a list of one empty word is empty.
pub(super) fn words(command: &Command, documents: &[HereDoc], escape: char) -> Vec<String> {
    let script = match (command, documents) {
        (Command::Exec(list), _) => {
            let words = list.value.iter().map(|word| word.value.to_string());
            return words.skip_while(String::is_empty).collect();
        }
        (Command::Shell(script), [document]) if script.value.trim().is_empty() => {
            document.value.to_string()
        }
        (Command::Shell(script), _) => {
            let lines = script.value.lines();
            let lines = lines.filter(|line| !line.trim_start().starts_with('#'));
            let lines = lines.map(|line| line.trim_end().strip_suffix(escape).unwrap_or(line));
            String::from_iter(lines).trim().to_owned()
        }
        _ => String::new(),
    };
    vec!["/bin/sh".to_owned(), "-c".to_owned(), script]
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
