//! Recognises server code by the layouts of frameworks' builds, and by what source files import.

use std::collections::BTreeSet;

use crate::tree::{depth, extension, file_name, join, parent};

const SCRIPTS: &[&str] = &["js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"];
/// Scripts that only a framework's server has, without their extensions.
const SERVER_SCRIPTS: &[&str] = &[
    "_@astrojs-ssr-adapter",
    // Vite and SolidStart
    "entry-server",
    // Remix and React Router
    "entry.server",
    // Qwik
    "entry.ssr",
    "@qwik-city-plan",
    // Angular
    "main.server",
    // SvelteKit
    "+server",
    "+page.server",
    "hooks.server",
];
/// Of Next.js.
const SERVER_MANIFESTS: &[&str] = &["required-server-files.json", "pages-manifest.json"];
/// A build for both sides writes one directory of each list.
const SERVER_OUTPUTS: &[&str] = &["server", "ssr"];
const CLIENT_OUTPUTS: &[&str] = &["client", "browser", "public", "static"];
const ENTRIES: &[&str] = &["index", "entry", "main", "server", "handler"];

/// Directories at the top whose files hosting platforms run.
const FUNCTIONS: &[&str] = &["api", "functions", "netlify"];
const FUNCTION_SIGNS: &[&str] = &[
    "functiononRequest",
    "exportconstonRequest",
    "exports.handler=",
    "functionhandler(req",
    "process.env.",
    "\"firebase-functions/",
    "Netlify.env.",
    "Deno.env.",
];
/// Other directories at the top whose sources are read. Sources elsewhere may be a manual's samples.
const SOURCES: &[&str] = &["server", "ssr", "backend", "src"];
const SERVER_PACKAGES: &[&str] = &[
    "express",
    "fastify",
    "firebase-functions",
    "koa",
    "hono",
    "@hono/node-server",
    "@hapi/hapi",
    "@nestjs/core",
    "@remix-run/node",
    "@react-router/node",
];
const HTTP_MODULES: &[&str] = &["http", "https", "node:http", "node:https"];
const PYTHON_PACKAGES: &[&str] = &[
    "flask",
    "fastapi",
    "starlette",
    "django",
    "bottle",
    "quart",
    "litestar",
    "sanic",
    "tornado",
];
const PYTHON_PROJECT_FILES: &[&str] = &[
    "__init__.py",
    "manage.py",
    "requirements.txt",
    "pyproject.toml",
    "Pipfile",
];
/// Imports come first. Further on, a bundle for browsers may quote them.
const IMPORT_CHARS_MAX: usize = 4096;

/// The first file of a site that is server code. `own_name` is that of the site's directory, and `read` gives a file's text.
pub(crate) fn find<'a>(
    own_name: &str,
    names: &BTreeSet<&'a str>,
    read: impl Fn(&str) -> anyhow::Result<String>,
) -> anyhow::Result<Option<&'a str>> {
    let pages = names.iter().filter(|name| extension(name) == "html");
    let site = Site {
        own_name,
        names,
        with_pages: pages.flat_map(|name| ancestors(name)).collect(),
        directories: names.iter().flat_map(|name| ancestors(name)).collect(),
    };
    for name in names {
        let is_foreign = |directory| matches!(file_name(directory), "node_modules" | "examples");
        if !ancestors(name).any(is_foreign)
            && (site.is_server_output(original(name))
                || site.may_be_source(name) && is_server_source(name, &read(name)?))
        {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

struct Site<'a> {
    own_name: &'a str,
    names: &'a BTreeSet<&'a str>,
    directories: BTreeSet<&'a str>,
    /// The directories with a page at any depth.
    with_pages: BTreeSet<&'a str>,
}

impl Site<'_> {
    fn has(&self, directory: &str, name: &str) -> bool {
        self.names.contains(join(directory, name).as_str())
    }

    fn is_server_directory(&self, directory: &str) -> bool {
        let name = if directory.is_empty() {
            self.own_name
        } else {
            file_name(directory)
        };
        SERVER_OUTPUTS.contains(&name) && !self.has(directory, "index.html")
    }

    fn is_server_output(&self, name: &str) -> bool {
        if !SCRIPTS.contains(&extension(name)) {
            return SERVER_MANIFESTS.contains(&file_name(name));
        }
        let directory = parent(name);
        // Cloudflare's is a file or a directory at the top of a site. Elsewhere, this may be the name of a web worker.
        let is_worker = |path| {
            file_name(path) == "_worker.js"
                && (depth(path) == 0 || self.has(parent(path), "_routes.json"))
        };
        let is_chunks =
            |path| file_name(path) == "chunks" && self.is_server_directory(parent(path));
        let is_vercel_function =
            |path: &str| path.ends_with(".func") && path.contains("functions/");
        SERVER_SCRIPTS.contains(&stem(name))
            || is_worker(name)
            || ancestors(name)
                .any(|path| is_worker(path) || is_chunks(path) || is_vercel_function(path))
            || ENTRIES.contains(&stem(name)) && self.is_server_half(directory)
    }

    fn is_server_half(&self, directory: &str) -> bool {
        let is_beside = |name: &&str| {
            self.directories
                .contains(join(parent(directory), name).as_str())
        };
        let is_worker =
            self.has(directory, "wrangler.json") && !self.with_pages.contains(directory);
        // Deeper in a complete site, these are ordinary names.
        let is_near_top = depth(directory) == 0 || !self.has("", "index.html");
        is_worker
            || is_near_top
                && self.is_server_directory(directory)
                && (!self.with_pages.contains(directory) || CLIENT_OUTPUTS.iter().any(is_beside))
    }

    /// A manual's samples are single files.
    fn is_in_python_project(&self, name: &str) -> bool {
        ancestors(name).any(|directory| {
            PYTHON_PROJECT_FILES
                .iter()
                .any(|file| self.has(directory, file))
        })
    }

    fn may_be_source(&self, name: &str) -> bool {
        let is_read = |(top, _)| {
            (SOURCES.contains(&top) || FUNCTIONS.contains(&top)) && !self.has(top, "index.html")
        };
        match extension(name) {
            "php" => true,
            "py" if self.is_in_python_project(name) => true,
            end => {
                (end == "py" || SCRIPTS.contains(&end)) && name.split_once('/').is_none_or(is_read)
            }
        }
    }
}

fn is_server_source(name: &str, text: &str) -> bool {
    match extension(name) {
        "php" => text.contains("<?php"),
        "py" => text.trim_start_matches('\u{feff}').lines().any(|line| {
            let mut words = line.split([' ', '.', ',']);
            matches!(words.next(), Some("from" | "import"))
                && words.any(|word| PYTHON_PACKAGES.contains(&word))
        }),
        _ => is_server_script(name, text),
    }
}

fn is_server_script(name: &str, text: &str) -> bool {
    let top = name.split('/').next().unwrap_or_default();
    let is_function = FUNCTIONS.contains(&top);
    let is_suspect =
        is_function || top == "server" || stem(name) == "server" || extension(name) == "cjs";
    let length = if is_suspect {
        usize::MAX
    } else {
        IMPORT_CHARS_MAX
    };
    let code = text.chars().filter(|c| !c.is_whitespace()).take(length);
    let code = String::from_iter(code)
        .replace('\'', "\"")
        .replace("process.env.NODE_ENV", "");
    let imports = |module: &&str| {
        ["from", "require("]
            .iter()
            .any(|form| code.contains(&format!("{form}\"{module}\"")))
    };
    SERVER_PACKAGES.iter().any(imports)
        || HTTP_MODULES.iter().any(imports) && text.contains("createServer")
        || [
            "Bun.serve(",
            "Deno.serve(",
            "exportdefault{asyncfetch(",
            "exportdefault{fetch(",
        ]
        .iter()
        .any(|sign| code.contains(sign))
        || is_function && FUNCTION_SIGNS.iter().any(|sign| code.contains(sign))
}

/// A source map or a compressed copy reveals as much as its file.
fn original(name: &str) -> &str {
    [".br", ".gz", ".zst", ".map"]
        .iter()
        .fold(name, |name, end| name.strip_suffix(end).unwrap_or(name))
}

/// The directories that contain a path, down to the empty one.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(parent(path)), |path| {
        (!path.is_empty()).then(|| parent(path))
    })
}

fn stem(path: &str) -> &str {
    let name = file_name(path);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}
