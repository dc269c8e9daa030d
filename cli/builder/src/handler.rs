//! What the module of a language reports.

use crate::tree::find;
use euston_project::{Adapter, Protocol};

pub(crate) const NO_WEBSOCKETS: &str =
    "applications cannot accept WebSocket connections; use server-sent events";
pub(crate) const NO_THREADS: &str =
    "there are no threads or child processes; move background work to [events] in euston.toml";

/// For Python in process mode.
pub(crate) const NO_PROCESSES: &str =
    "there are no child processes; use threads, or [[workers]] or [events] in euston.toml";
/// For Node.js, which can run other commands.
pub(crate) const USE_WORKERS: &str = "there are no parallel threads or child processes; use asynchronous tasks, or [[workers]] or [events] in euston.toml";

/// The code of a project that handles requests.
#[derive(Debug)]
pub(crate) struct Handler {
    /// The framework, or the language.
    pub(crate) kind: &'static str,
    /// The file in which it was found.
    pub(crate) path: String,
    pub(crate) build: Build,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum Build {
    Adapter {
        adapter: Adapter,
        entry: String,
        /// A shell command.
        before: Option<String>,
        /// On which the code listens, if that is known.
        port: Option<u16>,
        /// `None` unless the code listens on a socket.
        protocol: Option<Protocol>,
    },
    Command {
        command: String,
        source: String,
    },
}

/// Names or text that indicate a problem, and the problem with its remedy.
pub(crate) type Limit = (&'static [&'static str], &'static str);

/// One warning for each limit that some of the `packages` run into.
pub(crate) fn package_warnings(limits: &[Limit], packages: &[String]) -> Vec<String> {
    let warning = |(names, problem): &Limit| {
        let found = names
            .iter()
            .filter(|name| packages.iter().any(|own| own == *name));
        let found = Vec::from_iter(found.copied()).join(", ");
        (!found.is_empty()).then(|| format!("{found}: {problem}"))
    };
    limits.iter().filter_map(warning).collect()
}

/// One warning for each limit that the code runs into, with the first such line.
pub(crate) fn code_warnings(limits: &[Limit], sources: &[(&str, &str)]) -> Vec<String> {
    let warning = |(parts, problem): &Limit| Some(format!("{}: {problem}", find(sources, parts)?));
    limits.iter().filter_map(warning).collect()
}

/// Quotes a word for `sh` if it needs that.
pub(crate) fn shell_word(word: &str) -> String {
    match !word.is_empty()
        && word
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
    {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
