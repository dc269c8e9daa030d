//! Finds a handler in TypeScript or JavaScript, and what it uses that the engine lacks.

use serde_json::Value;

use super::start::Start;
use crate::handler::{
    Build, Handler, Limit, NO_WEBSOCKETS, USE_WORKERS, code_warnings, package_warnings, shell_word,
};
use crate::tree::{self, Tree, depth, file_name, is_within, join, parent, setting};
use euston_project::Adapter;

const EXTENSIONS: &[&str] = &["ts", "mts", "tsx", "js", "mjs", "cjs", "jsx"];
/// Usual names of the entry, best first.
const ENTRIES: &[&str] = &["app", "index", "server", "main", "worker"];

/// The text that creates an application, and its framework. Those that use another precede it.
const FRAMEWORKS: &[(&[&str], &str)] = &[
    (&["NestFactory.create(", "NestFactory.create<"], "Nest"),
    (&["new Hono", "new OpenAPIHono"], "Hono"),
    (
        &["express()", "(\"express\")()", "('express')()"],
        "Express",
    ),
    (
        &["Fastify(", "fastify(", "(\"fastify\")(", "('fastify')("],
        "Fastify",
    ),
    (&["new Koa", "new koa"], "Koa"),
];
const SQLITE_FILES: &str =
    "name its SQLite file under [stores], as in `sqlite-files = { \"FILE\" = \"default\" }`";

const PACKAGES: &[Limit] = &[
    (
        &["sharp", "canvas", "puppeteer", "playwright"],
        "native code cannot run; use a pure JavaScript alternative",
    ),
    (
        &["sqlite3"],
        "it is native code; use better-sqlite3 or node:sqlite",
    ),
    (&["better-sqlite3"], SQLITE_FILES),
    (
        &["@prisma/client"],
        "it needs native code or WebAssembly, also with a driver adapter",
    ),
    (
        &["ws", "socket.io", "express-ws", "@hono/node-ws"],
        NO_WEBSOCKETS,
    ),
];
const CODE: &[Limit] = &[
    (&["upgradeWebSocket", "WebSocketPair"], NO_WEBSOCKETS),
    (
        &["child_process", "worker_threads", "cluster.fork("],
        USE_WORKERS,
    ),
    (&["node:sqlite"], SQLITE_FILES),
    (
        &["Bun.", "Deno.", "bun:sqlite"],
        "this runtime's API is missing; use web APIs and `process.env`",
    ),
    (
        &[
            "cloudflare:",
            "D1Database",
            "KVNamespace",
            "R2Bucket",
            "DurableObject",
            "env.DB.",
            "env.ASSETS.",
        ],
        "Cloudflare's bindings are missing; use the adapter's database and key-value store",
    ),
];

/// A directory with a `package.json`.
pub(crate) struct Package<'a> {
    pub(crate) directory: &'a str,
    pub(crate) json: Value,
}

impl<'a> Package<'a> {
    /// Those nearest to the top first.
    pub(crate) fn all(tree: &'a Tree) -> Vec<Self> {
        let files = tree.named(|name| name == "package.json").into_iter();
        let read = |(path, text)| {
            let (directory, json) = (parent(path), serde_json::from_str(text).ok()?);
            Some(Self { directory, json })
        };
        files.filter_map(read).collect()
    }

    /// The shell command that installs its packages once, and then runs `script`.
    pub(crate) fn command(&self, tree: &Tree, script: Option<&str>) -> String {
        // A workspace has one lock file, at its top.
        let has_lock = |name: &str| tree.has(name) || tree.has(&join(self.directory, name));
        let locks = [
            ("package-lock.json", "npm"),
            ("pnpm-lock.yaml", "pnpm"),
            ("yarn.lock", "yarn"),
            ("bun.lock", "bun"),
        ];
        let manager = locks
            .iter()
            .find(|(lock, _)| has_lock(lock))
            .map_or("npm", |(_, manager)| manager);
        let mut command = format!("(test -d node_modules || {manager} install)");
        if let Some(script) = script {
            command += &format!(" && {manager} run {script}");
        }
        match self.directory {
            "" => command,
            directory => format!(
                "(cd {} && {command})",
                shell_word(&format!("./{directory}"))
            ),
        }
    }

    pub(crate) fn script(&self, name: &str) -> Option<&str> {
        self.json["scripts"][name].as_str()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        ["dependencies", "devDependencies"]
            .iter()
            .any(|list| self.json[list].get(name).is_some())
    }
}

pub(crate) fn find(tree: &Tree) -> Option<Handler> {
    let mut sources = tree.sources(EXTENSIONS);
    let configs = tree.named(|name| name.starts_with("wrangler.")).into_iter();
    let declared = Vec::from_iter(
        configs.filter_map(|(path, text)| Some(join(parent(path), setting(text, "main")?))),
    );
    let candidates = sources.iter().filter_map(|(path, text)| {
        let is_declared = declared.iter().any(|main| main == path);
        let kind = framework(text).or(is_declared.then_some(FETCH))?;
        let usual = ENTRIES
            .iter()
            .position(|name| file_name(path).split('.').next() == Some(name));
        // Hono's groups of routes are applications too, and their parent mounts them.
        let rank = (
            !is_declared,
            depth(path),
            !text.contains(".route("),
            usual.unwrap_or(ENTRIES.len()),
        );
        Some((rank, *path, kind))
    });
    let packages = Package::all(tree);
    let found = candidates.min().map(|(_, path, kind)| (path, kind));
    let top = packages
        .first()
        .filter(|package| package.directory.is_empty());
    let top = top.and_then(|package| Start::read(tree, package));
    let (path, kind) = match top {
        Some(Start {
            kind: Some(kind), ..
        }) => ("package.json", kind),
        Some(start) if found.is_none() => ("package.json", other_server(&start, &sources)?),
        _ => found?,
    };
    let package = packages
        .iter()
        .rfind(|package| is_within(path, package.directory));
    let names = package.and_then(|package| package.json["dependencies"].as_object());
    let names = Vec::from_iter(names.into_iter().flat_map(|names| names.keys().cloned()));
    let mut warnings = package_warnings(PACKAGES, &names);
    // A front end beside it runs in the browser.
    sources
        .retain(|(own, _)| is_within(own, parent(path)) && (*own == path || !own.ends_with("sx")));
    warnings.extend(code_warnings(CODE, &sources));
    let start = package.and_then(|package| Start::read(tree, package));
    let script = package.and_then(|package| package.script("build"));
    // Without a `start` script, the adapter compiles the source itself.
    let script = script.filter(|_| start.is_some()).map(|_| "build");
    let mut before = package.and_then(|package| match package.directory {
        "" => script.map(|_| BUILD.to_owned()),
        // The adapter installs only the packages at the top.
        _ => {
            let mut commands = workspace_builds(tree, &packages, package, &mut Vec::new());
            commands.push(package.command(tree, script));
            Some(commands.join(" && "))
        }
    });
    let mut entry = path.to_owned();
    if let Some((package, start)) = package.zip(start) {
        entry = join(package.directory, &start.entry);
        warnings.extend(start.warnings);
        if let Some((command, after)) = before.as_mut().zip(start.after_build) {
            *command += &format!(" && {after}");
        }
    }
    Some(Handler {
        kind,
        path: path.to_owned(),
        build: Build::Adapter {
            adapter: Adapter::Typescript,
            before,
            entry,
            port: None,
            protocol: None,
        },
        warnings,
    })
}

/// The commands that build the project's own packages among the dependencies of `package`, in the order of their use.
fn workspace_builds<'a>(
    tree: &Tree,
    all: &[Package<'a>],
    package: &Package<'a>,
    visited: &mut Vec<&'a str>,
) -> Vec<String> {
    visited.push(package.directory);
    let mut commands = Vec::new();
    for other in all {
        let name = other.json["name"].as_str();
        if name.is_some_and(|name| package.has(name)) && !visited.contains(&other.directory) {
            commands.extend(workspace_builds(tree, all, other, visited));
            if other.script("build").is_some() {
                commands.push(other.command(tree, Some("build")));
            }
        }
    }
    commands
}

/// The package whose `start` script or framework runs the handler.
pub(crate) fn started<'a>(tree: &'a Tree, handler: &Handler) -> Option<(Package<'a>, Start)> {
    let Build::Adapter { entry, .. } = &handler.build else {
        return None;
    };
    Package::all(tree).into_iter().find_map(|package| {
        let start = Start::read(tree, &package)?;
        (join(package.directory, &start.entry) == *entry).then_some((package, start))
    })
}

/// The kind of a server whose code creates no known application.
fn other_server(start: &Start, sources: &[(&str, &str)]) -> Option<&'static str> {
    if start.args.iter().any(|word| word == "fastify") {
        return Some("Fastify");
    }
    tree::find(sources, &["createServer("]).map(|_| "Node.js")
}

/// The adapter's installer follows the lock file, and notices when that changes.
const BUILD: &str = "node .euston/typescript/install.mjs && npm run build";
const FETCH: &str = "a fetch handler";

/// The kind of application that a file creates.
fn framework(text: &str) -> Option<&'static str> {
    let has = |parts: &[&str]| tree::find(&[("", text)], parts).is_some();
    if let Some((_, kind)) = FRAMEWORKS.iter().find(|(parts, _)| has(parts)) {
        return Some(kind);
    }
    let (_, exported) = text.split_once("export default {")?;
    // A property, unlike a call of the global function.
    let is_handler = |line: &str| {
        let line = line.trim_start().trim_start_matches("async ");
        let rest = line.strip_prefix("fetch").map(str::trim_start);
        rest.is_some_and(|rest| {
            rest.is_empty()
                || rest.starts_with([':', '}'])
                || rest.starts_with('(') && !rest[1..].starts_with(['"', '\'', '`'])
        })
    };
    exported.split(['\n', ',']).any(is_handler).then_some(FETCH)
}
