//! Finds a handler in TypeScript or JavaScript, and what it uses that the engine lacks.

use serde_json::Value;

use crate::handler::{
    Build, Handler, Limit, NO_WEBSOCKETS, USE_WORKERS, code_warnings, package_warnings, shell_word,
};
use crate::tree::{self, Tree, depth, file_name, is_within, join, parent, setting};
use euston_project::Adapter;

const EXTENSIONS: &[&str] = &["ts", "mts", "tsx", "js", "mjs", "cjs", "jsx"];
/// Usual names of the entry, best first.
const ENTRIES: &[&str] = &["app", "index", "server", "main", "worker"];

const PACKAGES: &[Limit] = &[
    (
        &[
            "sharp",
            "canvas",
            "bcrypt",
            "argon2",
            "puppeteer",
            "playwright",
        ],
        "native code cannot run; use a pure JavaScript alternative",
    ),
    (
        &[
            "better-sqlite3",
            "sqlite3",
            "@prisma/client",
            "sequelize",
            "typeorm",
        ],
        "it needs native code or a local file; use the replicated SQLite database, with `db` from \"euston\" or with Drizzle",
    ),
    (
        &[
            "postgres",
            "mysql",
            "mysql2",
            "mongodb",
            "mongoose",
            "redis",
            "nodemailer",
        ],
        "TCP and TLS work, but this client is not tested, and may need a part of Node.js that is missing",
    ),
    (
        &["ws", "socket.io", "express-ws", "@hono/node-ws"],
        NO_WEBSOCKETS,
    ),
    (&["bull", "bullmq"], USE_WORKERS),
];
const CODE: &[Limit] = &[
    (&["upgradeWebSocket", "WebSocketPair"], NO_WEBSOCKETS),
    (&["child_process", "worker_threads"], USE_WORKERS),
    (
        &["node:sqlite", "bun:sqlite"],
        "a SQLite file cannot be opened; use the replicated database",
    ),
    (
        &["Intl."],
        "the engine has no Intl; format dates and numbers with a library",
    ),
    (
        &["Bun.", "Deno."],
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
    let (_, path, kind) = candidates.min()?;
    let packages = Package::all(tree);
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
    Some(Handler {
        kind,
        path: path.to_owned(),
        build: Build::Adapter {
            adapter: Adapter::Typescript,
            // The adapter installs only the packages at the top.
            before: package
                .filter(|package| !package.directory.is_empty())
                .map(|package| package.command(tree, None)),
            entry: path.to_owned(),
            port: None,
            protocol: None,
        },
        warnings,
    })
}

const FETCH: &str = "a fetch handler";

/// The kind of application that a file creates.
fn framework(text: &str) -> Option<&'static str> {
    let has = |parts: &[&str]| tree::find(&[("", text)], parts).is_some();
    if has(&["new Hono", "new OpenAPIHono"]) {
        return Some("Hono");
    }
    if has(&[
        "express()",
        "require(\"express\")()",
        "require('express')()",
    ]) {
        return Some("Express");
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
