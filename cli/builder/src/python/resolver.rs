//! Asks the build's resolver which packages a project has, and which of them cannot work.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::handler::{Limit, NO_PROCESSES, NO_THREADS, NO_WEBSOCKETS, package_warnings};

const OF_HANDLERS: &[Limit] = &[
    (
        &["pymongo", "aiosqlite"],
        "this driver needs a parallel thread; use another",
    ),
    (&["celery", "rq", "dramatiq", "apscheduler"], NO_THREADS),
    (
        &[
            "channels",
            "flask-socketio",
            "flask-sock",
            "python-socketio",
        ],
        NO_WEBSOCKETS,
    ),
];
const OF_PROCESSES: &[Limit] = &[
    (&["dramatiq"], NO_PROCESSES),
    (
        &["spin-sdk"],
        "it needs `mode = \"handler\"` under [sandbox]",
    ),
];
const UNCHECKED: &str = "the packages were not checked";

#[derive(Debug, Default)]
pub(crate) struct Report {
    pub warnings: Vec<String>,
    /// The native packages that `compile` under `[packages]` must name.
    pub compile: Vec<String>,
}

/// The project must have its adapter, which limits the time that this takes.
pub(crate) fn check(project: &Path, extras: &[String], is_handler: bool) -> Report {
    if !["requirements.txt", "pyproject.toml", "setup.py"]
        .iter()
        .any(|name| project.join(name).is_file())
    {
        return Report::default();
    }
    // As in the file that `euston init` writes.
    let packages = serde_json::json!({"install": "project", "extras": extras});
    let mut command = Command::new("python3");
    command
        .args([super::BUILD_SCRIPT, "--check"])
        .env("EUSTON_PACKAGES", packages.to_string())
        .env("EUSTON_MODE", "process")
        .current_dir(project)
        .stdin(Stdio::null());
    command.envs(crate::cache::directory().map(|cache| ("EUSTON_CACHE", cache)));
    match command.output() {
        Ok(output) => {
            let [names, messages] =
                [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
            interpret(&names, &messages, output.status.success(), is_handler)
        }
        Err(error) => Report {
            warnings: vec![format!("{UNCHECKED}: cannot run python3: {error}")],
            compile: Vec::new(),
        },
    }
}

/// A message continues on indented lines. Other lines report progress.
pub(super) fn interpret(names: &str, messages: &str, succeeded: bool, is_handler: bool) -> Report {
    let (mut warnings, mut is_explained) = (Vec::new(), succeeded);
    let mut lines = messages.lines().peekable();
    while let Some(line) = lines.next() {
        if let Some((level @ ("warning" | "error"), first)) = line.split_once(": ") {
            let rest = std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' ')));
            warnings.push(Vec::from_iter([first].into_iter().chain(rest)).join("\n"));
            is_explained |= level == "error";
        }
    }
    if !is_explained {
        warnings.push(format!(
            "{UNCHECKED}: {}",
            messages.lines().last().unwrap_or("python3 failed")
        ));
    }
    let compile = names
        .lines()
        .filter_map(|line| line.strip_prefix("compile "));
    let compile = Vec::from_iter(compile.map(str::to_owned));
    let names = Vec::from_iter(names.lines().map(str::to_owned));
    let limits = if is_handler {
        OF_HANDLERS
    } else {
        OF_PROCESSES
    };
    warnings.extend(package_warnings(limits, &names));
    Report { warnings, compile }
}
