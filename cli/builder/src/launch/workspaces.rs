//! The package that a command of npm, pnpm or Yarn selects.

use serde_json::Value;

use crate::tree::{Tree, file_name, join, parent};

/// The words of a package manager's command.
pub(super) struct Call {
    /// The name or the path of a package.
    pub(super) selector: Option<String>,
    /// A script or a program, and its arguments.
    pub(super) words: Vec<String>,
    pub(super) is_exec: bool,
}

impl Call {
    /// `None` if it selects several packages.
    pub(super) fn parse(manager: &str, arguments: &[String]) -> Option<Self> {
        let selectors: &[&str] = match manager {
            "npm" => &["-w", "--workspace", "--prefix"],
            "yarn" => &["workspace", "--cwd"],
            _ => &["-F", "--filter", "-C", "--dir", "--cwd"],
        };
        let mut call = Self {
            selector: None,
            words: Vec::new(),
            is_exec: false,
        };
        let mut rest = arguments.iter();
        while let Some(word) = rest.next() {
            let (name, value) = word
                .split_once('=')
                .map_or((word.as_str(), None), |(name, value)| (name, Some(value)));
            match name {
                "--" => call.words.extend(rest.by_ref().cloned()),
                // Only npm reads options after the script's name.
                _ if manager != "npm" && !call.words.is_empty() => call.words.push(word.clone()),
                "--workspaces" | "-ws" | "-r" | "--recursive" => return None,
                _ if selectors.contains(&name) => {
                    let value = value.or_else(|| rest.next().map(String::as_str))?;
                    if call.selector.replace(value.to_owned()).is_some() {
                        return None;
                    }
                }
                "-s" | "--silent" | "--quiet" | "--if-present" => {}
                "run" | "run-script" if call.words.is_empty() => {}
                "exec" if call.words.is_empty() => call.is_exec = true,
                _ => call.words.push(word.clone()),
            }
        }
        Some(call)
    }
}

/// The selected package's directory, relative to the project's directory `current`.
pub(super) fn locate(tree: &Tree, current: &str, selector: &str) -> Option<String> {
    let manifests = tree.named(|name| name == "package.json");
    let with_name = |matches: &dyn Fn(&str) -> bool| {
        let has_name = |text: &str| {
            serde_json::from_str::<Value>(text)
                .is_ok_and(|json| json["name"].as_str().is_some_and(matches))
        };
        let (path, _) = manifests.iter().find(|(_, text)| has_name(text))?;
        Some(parent(path).to_owned())
    };
    let path = join(current, selector.trim_matches(['{', '}']));
    let directory = with_name(&|name| name == selector)
        .or_else(|| tree.has(&join(&path, "package.json")).then_some(path))
        // pnpm's filters may omit the scope.
        .or_else(|| with_name(&|name| file_name(name) == selector))?;
    Some("../".repeat(current.split_terminator('/').count()) + "./" + &directory)
}
