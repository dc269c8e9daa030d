//! Finds a handler in TypeScript or JavaScript, and what it uses that the engine lacks.

use serde_json::Value;

use super::frameworks;
use super::start::{self, Start};
use crate::handler::{
    Build, Handler, Limit, USE_WORKERS, code_warnings, package_warnings, shell_word,
};
use crate::launch::Launch;
use crate::tree::{self, Tree, depth, file_name, is_within, join, parent, setting};
use euston_project::Adapter;

pub(super) const EXTENSIONS: &[&str] = &["ts", "mts", "tsx", "js", "mjs", "cjs", "jsx"];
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
const SERVER_PACKAGES: &[(&str, &str)] = &[
    ("express", "Express"),
    ("fastify", "Fastify"),
    ("koa", "Koa"),
    ("@hapi/hapi", "Node.js"),
];
const SQLITE_FILES: &str =
    "name its SQLite file under [stores], as in `sqlite-files = { \"FILE\" = \"default\" }`";

const PACKAGES: &[Limit] = &[
    (
        &["sharp", "canvas", "puppeteer", "playwright"],
        "native code cannot run; use a pure JavaScript alternative",
    ),
    (&["better-sqlite3", "sqlite3"], SQLITE_FILES),
    (
        &["@prisma/client"],
        "its native engine cannot run; use Prisma 7 with a driver adapter",
    ),
];
const CODE: &[Limit] = &[
    (&["WebSocketPair"], "this API is missing; use ws"),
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

    /// The shell command that installs its packages once, and then runs its `build` script.
    pub(crate) fn command(&self, tree: &Tree) -> String {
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
        let command = format!("(test -d node_modules || {manager} install) && {manager} run build");
        match self.directory {
            "" => command,
            directory => format!(
                "(cd {} && {command})",
                shell_word(&format!("./{directory}"))
            ),
        }
    }

    /// The command line that runs a script in its directory.
    pub(super) fn run(&self, script: &str) -> Vec<String> {
        ["npm", "run", script, "-w", self.directory]
            .map(str::to_owned)
            .into()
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
    let (packages, launch) = (
        Package::all(tree),
        Launch::read(tree, Adapter::Typescript, ""),
    );
    let launched = launch
        .starts()
        .find_map(|steps| start::server(tree, steps)?.targets.pop());
    let top = launch.package_script(tree, "", "start");
    let selected = launch
        .starts()
        .chain([&top[..]])
        .find_map(|steps| start::member(tree, steps));
    let member =
        || generating_member(tree, &packages).filter(|_| candidates.clone().next().is_none());
    let directory = launched
        .as_ref()
        .map(|entry| start::owner(tree, entry))
        .or(selected.as_deref())
        .or_else(member)
        .unwrap_or_default();
    let candidates = candidates.filter(|(_, path, _)| is_within(path, directory));
    let found = candidates.min().map(|(_, path, kind)| (path, kind));
    let manifest = join(directory, "package.json");
    let first = packages
        .iter()
        .find(|package| package.directory == directory);
    let (path, kind) = match first.and_then(|package| Start::read(tree, &launch, package)) {
        Some(Start {
            kind: Some(kind), ..
        }) => (&*manifest, kind),
        Some(start) if found.is_none() => (
            &*manifest,
            other_server(tree, &start, &sources).or(launched.as_ref().map(|_| "Node.js"))?,
        ),
        _ => (found.or_else(|| guessed(tree, first?)))
            .or_else(|| own_command(tree, first?, &sources))?,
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
    let start = package.and_then(|package| Start::read(tree, &launch, package));
    let before = package.and_then(|package| match package.directory {
        // Without a start command, the adapter compiles the source itself.
        "" => (start.is_some() && package.script("build").is_some()).then(|| BUILD.to_owned()),
        directory => Some(format!("{BUILD} {}", shell_word(directory))),
    });
    let mut entry = path.to_owned();
    if start.is_none() && found.is_none() {
        warnings.push(format!(
            "{path}: found no code that creates the server, so this file is a guess; check `entry` and `args`"
        ));
    }
    if let Some(start) = start {
        entry = start.entry;
        warnings.extend(start.warnings);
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

/// The package whose `start` script or framework runs the handler.
pub(crate) fn started<'a>(tree: &'a Tree, handler: &Handler) -> Option<(Package<'a>, Start)> {
    let Build::Adapter { entry, .. } = &handler.build else {
        return None;
    };
    let launch = Launch::read(tree, Adapter::Typescript, "");
    let mut packages = Package::all(tree);
    packages.retain(|package| is_within(entry, package.directory));
    packages.into_iter().find_map(|package| {
        let start = Start::read(tree, &launch, &package)?;
        (start.entry == *entry).then_some((package, start))
    })
}

/// The directory of the first package of a workspace whose framework generates a server.
fn generating_member<'a>(tree: &Tree, packages: &[Package<'a>]) -> Option<&'a str> {
    let is_other = |directory: &str| {
        directory
            .split('/')
            .any(|name| ["docs", "example", "examples"].contains(&name))
    };
    let mut members = packages
        .iter()
        .filter(|one| frameworks::is_workspace(tree) && !is_other(one.directory));
    Some(
        members
            .find(|one| frameworks::server(tree, one).is_some())?
            .directory,
    )
}

/// The main file of a package that has a `start` script, and a server among its dependencies. Another library may create that.
fn guessed<'a>(tree: &'a Tree, package: &Package<'_>) -> Option<(&'a str, &'static str)> {
    package.script("start")?;
    let (_, kind) = SERVER_PACKAGES
        .iter()
        .find(|(name, _)| package.json["dependencies"].get(name).is_some())?;
    let (path, _) = tree
        .0
        .get_key_value(&join(package.directory, package.json["main"].as_str()?))?;
    Some((path, kind))
}

/// The only command of a package that has a server.
fn own_command<'a>(
    tree: &'a Tree,
    package: &Package<'_>,
    sources: &[(&str, &str)],
) -> Option<(&'a str, &'static str)> {
    let file = match &package.json["bin"] {
        Value::Object(all) if all.len() == 1 => all.values().next()?,
        file => file,
    };
    tree::find(sources, &["createServer("])?;
    let path = join(package.directory, file.as_str()?);
    Some((tree.0.get_key_value(&path)?.0, "Node.js"))
}

/// The kind of a server whose code creates no known application.
fn other_server(tree: &Tree, start: &Start, sources: &[(&str, &str)]) -> Option<&'static str> {
    let server = start::server(tree, &start.steps);
    if server.is_some_and(|server| server.args.iter().any(|word| word == "fastify")) {
        return Some("Fastify");
    }
    let entry = [(&*start.entry, tree.text(&start.entry))];
    let found = tree::find(sources, &["createServer("]);
    found
        .or(tree::find(&entry, &[".listen("]))
        .map(|_| "Node.js")
}

/// It installs the packages, and builds those of the workspace that a package needs, and then that one.
const BUILD: &str = "node .euston/typescript/run-build.mjs";
const FETCH: &str = "a fetch handler";

/// The kind of application that a file creates.
pub(super) fn framework(text: &str) -> Option<&'static str> {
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
