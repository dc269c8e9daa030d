//! Finds an ASGI or WSGI application or a script with its own server, and what it uses that the Python adapter lacks.

use toml::{Table, Value};

use super::own_server::{self, GENERIC};
use super::start::{self, SERVERS, files_of};
use crate::handler::{Build, Handler, Limit, NO_PROCESSES, NO_WEBSOCKETS, code_warnings};
use crate::launch::Launch;
use crate::tree::{Tree, depth, file_name, is_comment, is_within, parent};
use euston_project::{Adapter, Protocol};

/// The call that creates an application, and its framework.
const CONSTRUCTORS: &[(&str, &str)] = &[
    ("FastAPI", "FastAPI"),
    ("Starlette", "Starlette"),
    ("Flask", "Flask"),
    ("Quart", "Quart"),
    ("Litestar", "Litestar"),
    ("Bottle", "Bottle"),
    ("falcon.App", "Falcon"),
    ("falcon.asgi.App", "Falcon"),
    ("make_wsgi_app", "Pyramid"),
    ("get_wsgi_application", "Django"),
    ("get_asgi_application", "Django"),
];
/// Usual names of the entry, best first. Django's ORM is synchronous, so its `wsgi.py` precedes its `asgi.py`.
const ENTRIES: &[&str] = &["wsgi.py", "main.py", "app.py", "asgi.py", "server.py"];

/// Calls whose result is often named `application` and is no WSGI application: those of Qt, Tornado and python-telegram-bot.
const NO_WSGI: &[&str] = &[
    "QApplication",
    "Application",
    "ApplicationBuilder",
    "builder",
];

const CODE_OF_HANDLERS: &[Limit] = &[(&[".websocket(", "WebSocketRoute("], NO_WEBSOCKETS)];
const CODE: &[Limit] = &[
    (
        &["ProcessPoolExecutor(", "multiprocessing.", "subprocess."],
        NO_PROCESSES,
    ),
    (
        &[
            "sqlite3.connect(",
            "sqlite:///",
            "django.db.backends.sqlite3",
        ],
        "a SQLite file is separate in each pod, and the next deployment erases it; to use the replicated database instead, add `sqlite-files = { \"FILE\" = \"default\" }` under [stores]",
    ),
    (
        &["MEDIA_ROOT =", "UPLOAD_FOLDER"],
        "uploaded files are separate in each pod, and the next deployment erases them; mount their directory under [volumes], or use an object store",
    ),
];

/// How certain it is that a line defines the application, most certain first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// The start command of the Procfile or Dockerfile serves it.
    Started,
    /// Another command or script passes it to a server.
    Served,
    Defined,
    Factory,
    /// It has the name that WSGI servers look for, in a file with a usual name.
    Named,
}

pub(crate) fn find(tree: &Tree) -> Option<Handler> {
    let mut sources = tree.sources(&["py"]);
    let launch = Launch::read(tree, Adapter::Python, "");
    let servers = launch
        .starts()
        .filter_map(|steps| start::server(tree, steps));
    let servers = Vec::from_iter(servers);
    let targets = Vec::from_iter(servers.iter().flat_map(|server| server.targets.clone()));
    let scripts = servers.iter().filter(|server| !server.script.is_empty());
    let scripts = Vec::from_iter(scripts.flat_map(|server| server.targets.clone()));
    let mut candidates = served(tree, &sources, &targets);
    // `python FILE`, `flask run` and `fastapi run` name only a file.
    let is_started = |path: &str| {
        targets.iter().any(|target| {
            files_of(target)
                .iter()
                .any(|file| std::path::Path::new(path).ends_with(file))
        })
    };
    for (path, text) in &sources {
        // Of equal candidates the first wins, and a file's last application usually mounts the others.
        let found = text.lines().rev().filter_map(definition);
        let is_usual = ENTRIES.contains(&file_name(path));
        let found = found.filter(|(evidence, _)| is_usual || *evidence != Evidence::Named);
        candidates.extend(found.map(|(evidence, attribute)| (evidence, *path, attribute)));
    }
    let has_server = candidates.iter().any(|one| one.0 == Evidence::Started);
    let application = candidates
        .into_iter()
        .min_by_key(|(evidence, path, attribute)| {
            let usual = ENTRIES.iter().position(|name| *name == file_name(path));
            (
                *evidence != Evidence::Started && !is_started(path),
                *evidence,
                path.contains("celery") || path.contains("worker"),
                depth(path),
                usual.unwrap_or(ENTRIES.len()),
                attribute != "app",
            )
        });
    // Tornado and aiohttp have factories with the same names.
    let is_uncertain = !has_server && first_framework(&sources).is_none();
    let script = own_server::find(&sources, &scripts, &launch).filter(|script| {
        let Some((evidence, path, _)) = &application else {
            return true;
        };
        // The script may configure that application before it serves it.
        let is_guess = *evidence > Evidence::Served && *path != script.path;
        is_uncertain && script.kind != GENERIC || !has_server && is_guess && script.is_opaque
    });
    let (path, entry) = match &script {
        Some(script) => (script.path, script.path.to_owned()),
        None => application.map(|(_, path, attribute)| (path, format!("{path}:{attribute}")))?,
    };
    let mut lists = tree.named(|name| matches!(name, "requirements.txt" | "pyproject.toml"));
    lists.retain(|(list, _)| is_within(path, parent(list)));
    sources.sort_by_key(|(own, _)| *own != path);
    let mut warnings = code_warnings(CODE, &sources);
    if needs_handler_mode(tree) {
        warnings.extend(code_warnings(CODE_OF_HANDLERS, &sources));
    }
    let own = script.as_ref().map(|script| script.kind);
    let kind = first_framework(&sources).or(own.filter(|kind| *kind != GENERIC));
    // The adapter reads the list at the top.
    match (lists.last().map(|(list, _)| *list), kind) {
        (None, Some(kind)) => warnings.push(format!(
            "{path}: list {kind} and the other packages in requirements.txt"
        )),
        (Some(list), _) if depth(list) > 0 => {
            let line = match file_name(list) {
                "pyproject.toml" => format!("./{}", parent(list)),
                _ => format!("-r {list}"),
            };
            warnings.push(format!("{list}: the build does not read it; write `{line}` in a requirements.txt beside euston.toml"));
        }
        _ => {}
    }
    Some(Handler {
        kind: kind.unwrap_or(GENERIC),
        path: path.to_owned(),
        build: Build::Adapter {
            adapter: Adapter::Python,
            before: None,
            port: script.as_ref().and_then(|script| script.port),
            protocol: script.map(|_| Protocol::Http),
            entry,
        },
        warnings,
    })
}

/// Whether the handler is known to be a WSGI application.
pub(crate) fn is_wsgi(tree: &Tree, handler: &Handler) -> bool {
    let has = |part| tree.text(&handler.path).contains(part);
    match handler.kind {
        "Flask" | "Bottle" | "Pyramid" => true,
        "Django" => has("get_wsgi_application("),
        "Falcon" => has("falcon.App("),
        _ => false,
    }
}

/// Whether the project lists Spin's SDK, whose asynchronous calls process mode lacks.
pub(crate) fn needs_handler_mode(tree: &Tree) -> bool {
    let mut lists =
        Vec::from(["pyproject.toml", "requirements.txt"].map(|name| (name, tree.text(name))));
    // The build prefers a lock to requirements.txt.
    if tree.has("pyproject.toml") && (tree.has("uv.lock") || tree.has("poetry.lock")) {
        lists.pop();
    }
    packages(&lists).iter().any(|name| name == "spin-sdk")
}

fn first_framework(sources: &[(&str, &str)]) -> Option<&'static str> {
    let mut lines = sources.iter().flat_map(|(_, text)| text.lines());
    lines.find_map(framework)
}

/// The framework whose constructor a line calls.
fn framework(line: &str) -> Option<&'static str> {
    let calls = |name: &str| {
        let before = line
            .split_once(&format!("{name}("))
            .map(|(before, _)| before);
        before.is_some_and(|before| before.ends_with([' ', '.', '=', '(']))
    };
    let may_call = line.contains('(') && !is_comment(line);
    let found = CONSTRUCTORS
        .iter()
        .find(|(name, _)| may_call && calls(name));
    found.map(|(_, kind)| *kind)
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

/// The attribute of its module that a top-level line makes an application.
fn definition(line: &str) -> Option<(Evidence, String)> {
    let is_usual = |name| matches!(name, "app" | "application");
    if let Some(function) = line.trim_start_matches("async ").strip_prefix("def ") {
        let (name, parameters) = function.split_once('(')?;
        if is_usual(name)
            && ["environ", "env,", "scope"]
                .iter()
                .any(|first| parameters.starts_with(first))
        {
            return Some((Evidence::Defined, name.to_owned()));
        }
        return is_factory(name).then(|| (Evidence::Factory, format!("{name}()")));
    }
    let (target, value) = line.split_once('=')?;
    let name = target.split(':').next()?.trim_end();
    let called = value.split_once('(')?.0.trim().rsplit('.').next()?;
    let is_application = is_identifier(name)
        && (is_factory(called) && !name.contains("celery") || framework(line).is_some());
    match is_application {
        true => Some((Evidence::Defined, name.to_owned())),
        false => (name == "application" && !NO_WSGI.contains(&called))
            .then(|| (Evidence::Named, name.to_owned())),
    }
}

fn is_factory(name: &str) -> bool {
    matches!(
        name.split_once('_'),
        Some(("create" | "make" | "build" | "get", "app" | "application"))
    )
}

/// The `MODULE:ATTRIBUTE` among the `targets` of the start command, or in another command or a call such as `uvicorn.run`.
fn served<'a>(
    tree: &Tree,
    sources: &[(&'a str, &str)],
    targets: &[String],
) -> Vec<(Evidence, &'a str, String)> {
    let files =
        tree.named(|name| matches!(name, "Procfile" | "Dockerfile") || name.ends_with(".py"));
    let lines = files.iter().flat_map(|(_, text)| text.lines());
    let lines = lines
        .filter(|line| !is_comment(line) && SERVERS.iter().any(|server| line.contains(server)));
    let resolve = |evidence, word: &str| {
        let ((_, attribute), names) = (word.split_once(':')?, files_of(word));
        let (path, _) = sources.iter().find(|(path, _)| {
            names
                .iter()
                .any(|name| std::path::Path::new(path).ends_with(name))
        })?;
        let (name, call) = match attribute.find('(') {
            Some(start) if attribute.ends_with(')') => attribute.split_at(start),
            _ if is_factory(attribute) => (attribute, "()"),
            _ => (attribute, ""),
        };
        is_identifier(name).then(|| (evidence, *path, format!("{name}{call}")))
    };
    let started = targets
        .iter()
        .find_map(|target| resolve(Evidence::Started, target));
    lines
        .flat_map(|line| line.split([' ', '"', '\'']))
        .filter_map(|word| resolve(Evidence::Served, word))
        .chain(started)
        .collect()
}

/// The name of a package or an extra, in the form in which installers compare it.
pub(super) fn normalized(name: &str) -> String {
    name.to_lowercase().replace(['_', '.'], "-")
}

/// The normalized names of the packages that `files` list, and of their extras.
fn packages(files: &[(&str, &str)]) -> Vec<String> {
    let lines = files.iter().flat_map(|(path, text)| match file_name(path) {
        "pyproject.toml" => dependencies(text).unwrap_or_default(),
        _ => text.lines().map(str::to_owned).collect(),
    });
    let lines = lines.filter(|line| !line.contains("wasi"));
    let names = lines.flat_map(|line| {
        let end = line.find(|c: char| !c.is_ascii_alphanumeric() && !"-_.[,".contains(c));
        let names = normalized(&line[..end.unwrap_or(line.len())]);
        Vec::from_iter(names.split(['[', ',']).map(str::to_owned))
    });
    names.collect()
}

/// As PEP 621 or Poetry lists them.
fn dependencies(pyproject: &str) -> Option<Vec<String>> {
    let root = pyproject.parse::<Table>().ok()?;
    let table = root
        .get("project")
        .or_else(|| root.get("tool")?.get("poetry"))?;
    Some(match table.get("dependencies")? {
        Value::Table(packages) => packages.keys().cloned().collect(),
        list => list
            .as_array()?
            .iter()
            .filter_map(|one| Some(one.as_str()?.to_owned()))
            .collect(),
    })
}
