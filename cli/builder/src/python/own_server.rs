//! Finds a script that runs its own server, such as that of Tornado or aiohttp.

use std::path::Path;

use super::start::files_of;
use crate::launch::Launch;
use crate::tree::{depth, is_comment};

/// The kind of a project without a known framework.
pub(super) const GENERIC: &str = "Python";
/// A call that shows such a server, and its framework.
const CALLS: &[(&str, &str)] = &[
    ("tornado.web.Application(", "Tornado"),
    ("IOLoop.current().start(", "Tornado"),
    ("IOLoop.instance().start(", "Tornado"),
    ("run_app(", "aiohttp"),
    ("TCPSite(", "aiohttp"),
    ("cherrypy.quickstart(", "CherryPy"),
    ("listenTCP(", "Twisted"),
    ("ui.run(", "NiceGUI"),
    ("uvicorn.run(", GENERIC),
    ("serve_forever(", GENERIC),
];
/// The adapter serves in place of these.
const REPLACED: &[&str] = &["app.run(", "application.run(", "uvicorn.run("];
/// What precedes a port in code.
const BEFORE_PORT: &[&str] = &["\"PORT\",", "'PORT',", "port=", ".listen(", "listenTCP("];

pub(super) struct Script<'a> {
    pub(super) path: &'a str,
    pub(super) kind: &'static str,
    pub(super) port: Option<u16>,
    /// A start command runs it, and it calls no server for which the adapter stands.
    pub(super) is_opaque: bool,
}

/// `targets` are the files and modules of the start commands.
pub(super) fn find<'a>(
    sources: &[(&'a str, &'a str)],
    targets: &[String],
    launch: &Launch,
) -> Option<Script<'a>> {
    let calls = sources.iter().filter_map(|(path, text)| {
        let has = |call| code(text).any(|line| line.contains(call));
        let (_, kind) = CALLS.iter().find(|(call, _)| has(call))?;
        Some(((*path, *text), *kind))
    });
    let call = calls.min_by_key(|((path, _), _)| depth(path));
    let is_exposed = launch.image.iter().any(|one| !one.file.ports.is_empty());
    let started = targets.iter().find_map(|target| file(sources, target));
    let started = started.filter(|_| call.is_some() || is_exposed || !launch.web.is_empty());
    // Without a start command, a general call may be that of a tool.
    let named = call.filter(|((path, _), kind)| *kind != GENERIC || depth(path) == 0);
    let (path, text) = started.or(named.map(|(source, _)| source))?;
    Some(Script {
        path,
        kind: call.map_or(GENERIC, |(_, kind)| kind),
        port: code(text).find_map(port),
        is_opaque: started.is_some() && !REPLACED.iter().any(|call| text.contains(call)),
    })
}

fn code(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !is_comment(line))
}

/// The source that `python FILE` or `python -m MODULE` runs.
fn file<'a>(sources: &[(&'a str, &'a str)], target: &str) -> Option<(&'a str, &'a str)> {
    let main = format!("{}/__main__.py", target.replace('.', "/"));
    [main].into_iter().chain(files_of(target)).find_map(|name| {
        let found = sources.iter().copied();
        let found = found.filter(|(path, _)| Path::new(path).ends_with(&name));
        found.min_by_key(|(path, _)| depth(path))
    })
}

fn port(line: &str) -> Option<u16> {
    BEFORE_PORT.iter().find_map(|before| {
        let rest = line.split_once(before)?.1;
        let rest = rest.trim_start_matches([' ', '"', '\'']);
        let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
        digits.parse().ok().filter(|port| *port != 0)
    })
}
