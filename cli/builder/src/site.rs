//! Finds the static files of a project: the output of a front end's build, or a directory with an `index.html`.

use std::path::Path;

use anyhow::bail;

use crate::handler::Handler;
use crate::server_code;
use crate::tree::{self, Tree, is_within, join, setting};
use crate::typescript::detect::{Package, started};

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) kind: &'static str,
    pub(crate) directory: String,
    pub(crate) command: Option<String>,
    pub(crate) is_single_page: bool,
    pub(crate) warnings: Vec<String>,
}

enum Output {
    SinglePage,
    Pages,
    /// It builds a server of its own, unless it has this setting.
    Server(&'static str),
}

/// The package, name and default output directory of each build tool. Those that use Vite precede it.
const TOOLS: &[(&str, &str, &str, Output)] = &[
    (
        "next",
        "Next.js",
        "out",
        Output::Server("`output: \"export\"`"),
    ),
    (
        "nuxt",
        "Nuxt",
        ".output/public",
        Output::Server("`nuxt generate` as the build script"),
    ),
    (
        "@sveltejs/kit",
        "SvelteKit",
        "build",
        Output::Server("@sveltejs/adapter-static"),
    ),
    (
        "@react-router/dev",
        "React Router",
        "build/client",
        Output::Server("`ssr: false`"),
    ),
    ("astro", "Astro", "dist", Output::Pages),
    ("@11ty/eleventy", "Eleventy", "_site", Output::Pages),
    ("@docusaurus/core", "Docusaurus", "build", Output::Pages),
    (
        "react-scripts",
        "Create React App",
        "build",
        Output::SinglePage,
    ),
    ("@vue/cli-service", "Vue CLI", "dist", Output::SinglePage),
    ("parcel", "Parcel", "dist", Output::SinglePage),
    ("vite", "Vite", "dist", Output::SinglePage),
];

/// For each tool whose output may have a server: the files with its settings, the signs of that in them, and the remedy.
const SERVER_BUILDS: &[(&str, &[&str], &[&str], &str)] = &[
    (
        "Astro",
        &["astro.config."],
        &[
            "@astrojs/node",
            "@astrojs/cloudflare",
            "@deno/astro-adapter",
            "output: 'server'",
            "output: \"server\"",
        ],
        "remove the adapter and `output`",
    ),
    (
        "SvelteKit",
        &["svelte.config.", "vite.config."],
        &["adapter-node", "adapter-bun", "adapter-deno"],
        "use @sveltejs/adapter-static",
    ),
    (
        "Vite",
        &["package.json"],
        &["--ssr "],
        "write euston.toml by hand, with only the client's output under [static]",
    ),
];

/// Directories that are served beside a handler. The project's own directory would publish its code.
const BESIDE_HANDLER: &[&str] = &["public", "frontend", "client", "web", "www"];
const SERVES_FILES: &[&str] = &[
    "express.static(",
    "serveStatic(",
    "@fastify/static",
    "koa-static",
    "koa-send",
    "useStaticAssets(",
    "ServeStaticModule",
    ".sendFile(",
    "StaticFiles(",
    "FileResponse(",
    "send_from_directory(",
    "static_folder",
    "template_folder",
    "Jinja2Templates(",
];
const ALONE: &[&str] = &[
    ".", "public", "dist", "build", "_site", "site", "www", "web", "frontend", "static", "docs",
    "src",
];

/// # Errors
/// If the site would have server code.
pub(crate) fn find(tree: &Tree, handler: Option<&Handler>) -> anyhow::Result<Option<Site>> {
    let (own, start) = handler.and_then(|handler| started(tree, handler)).unzip();
    let own = own.map(|package| package.directory);
    if let Some(start) = start.filter(|start| start.kind.is_some()) {
        return Ok(start.client.map(|directory| Site {
            kind: "its client's files",
            directory,
            command: None,
            is_single_page: false,
            warnings: Vec::new(),
        }));
    }
    let packages = Package::all(tree);
    // A documentation site is not the application's front end.
    let mut packages = packages
        .iter()
        .filter(|package| handler.is_none() || !is_within(package.directory, "docs"));
    if let Some((package, mut site)) = packages.find_map(|one| Some((one, front_end(tree, one)?))) {
        // The server has its own copy of the files, and may change them.
        if handler.is_some() && is_copied(tree, &site.directory) && serves_files(tree) {
            return Ok(None);
        }
        if own == Some(package.directory) {
            // One build makes both, perhaps in one directory.
            if serves_files(tree) {
                return Ok(None);
            }
            site.command = None;
        }
        check_settings(tree, package, site.kind)?;
        return Ok(Some(site));
    }
    let site = plain(tree, handler);
    if let Some(site) = &site {
        check_files(tree, &join(&site.directory, ""))?;
    }
    Ok(site)
}

/// Whether a command of a Dockerfile moves or copies a directory's files.
fn is_copied(tree: &Tree, directory: &str) -> bool {
    let files = tree.named(tree::is_dockerfile);
    let mut lines = files.iter().flat_map(|(_, text)| text.lines());
    lines.any(|line| {
        let mut words = line.split_whitespace();
        words.any(|word| ["mv", "cp"].contains(&word))
            && (words.find(|word| !word.starts_with('-')))
                .is_some_and(|source| is_within(&join("", source), directory))
    })
}

fn check_settings(tree: &Tree, package: &Package<'_>, kind: &str) -> anyhow::Result<()> {
    for (_, names, signs, remedy) in SERVER_BUILDS.iter().filter(|(own, ..)| *own == kind) {
        let mut files = tree.named(|name| names.iter().any(|start| name.starts_with(start)));
        files.retain(|(path, _)| tree::parent(path) == package.directory);
        // Settings may choose between adapters. The deployment then checks the output.
        if let (Some(place), None) = (
            tree::find(&files, signs),
            tree::find(&files, &["adapter-static"]),
        ) {
            bail!(
                "{place}: {kind} builds a server, which must not be published as files. To run it, build it for Node.js and run `euston init` in its directory. For a static site, {remedy}"
            );
        }
    }
    Ok(())
}

fn check_files(tree: &Tree, directory: &str) -> anyhow::Result<()> {
    let names = tree
        .0
        .keys()
        .filter_map(|path| Path::new(path).strip_prefix(directory).ok()?.to_str());
    let read = |name: &str| Ok(tree.text(&join(directory, name)).to_owned());
    match server_code::find(directory, &names.collect(), read)? {
        Some(name) => bail!(server_code::refusal(&Path::new(directory).join(name))),
        None => Ok(()),
    }
}

fn front_end(tree: &Tree, package: &Package<'_>) -> Option<Site> {
    package.json["scripts"].get("build")?;
    let (tool, kind, default, output) = TOOLS.iter().find(|(tool, ..)| package.has(tool))?;
    let directory = match *tool {
        "vite" => vite_output(tree, package)?,
        _ => join(package.directory, default),
    };
    // A package with a server comes here only if it is not the project's application.
    let is_static = package.directory.is_empty() && ["next", "nuxt"].contains(tool);
    let warning = match output {
        Output::Server(setting) if !is_static => Some(format!(
            "{tool}: its server does not run; only a static build is served, which needs {setting}. To run the server, build it for Node.js and run `euston init` in its directory"
        )),
        _ => None,
    };
    Some(Site {
        kind,
        directory,
        command: Some(package.command(tree)),
        is_single_page: matches!(output, Output::SinglePage),
        warnings: Vec::from_iter(warning),
    })
}

/// `None` if Vite builds no page, as for a library or a server.
fn vite_output(tree: &Tree, package: &Package<'_>) -> Option<String> {
    let path = |end| join(package.directory, &format!("vite.config.{end}"));
    let config = ["ts", "js", "mts", "mjs"]
        .map(|end| tree.text(&path(end)))
        .concat();
    let root = join(
        package.directory,
        setting(&config, "root").unwrap_or_default(),
    );
    let default = if package.has("@cloudflare/vite-plugin") {
        "dist/client"
    } else {
        "dist"
    };
    let output = join(&root, setting(&config, "outDir").unwrap_or(default));
    tree.has(&join(&root, "index.html")).then_some(output)
}

/// Such a handler may protect the files, or use them as templates.
fn serves_files(tree: &Tree) -> bool {
    let sources = tree.sources(&["py", "js", "mjs", "cjs", "ts"]);
    tree::find(&sources, SERVES_FILES).is_some()
}

fn plain(tree: &Tree, handler: Option<&Handler>) -> Option<Site> {
    // A server without a framework reads its files in ways that are not recognised.
    if handler.is_some_and(|handler| handler.kind == "Node.js" || serves_files(tree)) {
        return None;
    }
    let is_site = |directory: &&&str| {
        tree.has(&join(directory, "index.html"))
            && handler.is_none_or(|handler| !is_within(&handler.path, directory))
    };
    let directory = handler
        .map_or(ALONE, |_| BESIDE_HANDLER)
        .iter()
        .find(is_site)?;
    let code = tree.named(|name| {
        matches!(tree::extension(name), "py" | "php" | "rb" | "go" | "rs") || name == "package.json"
    });
    let code = code
        .into_iter()
        .find(|(path, _)| is_within(path, &join(directory, "")));
    let packages = Package::all(tree);
    let unknown = packages.iter().filter(|_| handler.is_none()).find_map(|package| {
        let has = |script: &&str| package.json["scripts"].get(script).is_some();
        let script = ["build", "start"].into_iter().find(has)?;
        Some(format!(
            "{}: its `{script}` script is of no known tool and does not run, so {directory} is published as it is. For a build, set `command` under [build], and its output under [static]. For a server, set `adapter` and `entry` under [build]",
            join(package.directory, "package.json")
        ))
    });
    Some(Site {
        kind: "a static site",
        directory: (*directory).to_owned(),
        command: None,
        is_single_page: false,
        warnings: Vec::from_iter(code.map(|(path, _)| {
            format!("{path}: it is published as a file, and does not run; move the site's files to a directory of their own, and name that under [static]")
        }).into_iter().chain(unknown)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_with_a_server_is_refused() {
        for (tool, script, name, text, expected) in [
            (
                "astro",
                "",
                "astro.config.ts",
                "import a from '@astrojs/node'",
                "astro.config.ts:1: Astro builds",
            ),
            (
                "astro",
                "",
                "astro.config.ts",
                "// import a from '@astrojs/node'",
                "dist",
            ),
            (
                "@sveltejs/kit",
                "",
                "svelte.config.js",
                "'@sveltejs/adapter-node'",
                "svelte.config.js:1: SvelteKit builds",
            ),
            (
                "@sveltejs/kit",
                "",
                "svelte.config.js",
                "'@sveltejs/adapter-static'",
                "build",
            ),
            (
                "vite",
                "vite build --ssr a.js",
                "a.js",
                "",
                "package.json:1: Vite builds",
            ),
            (
                "koa",
                "",
                "a.js",
                "require('koa')",
                "\"a.js\" is server code",
            ),
        ] {
            let package =
                serde_json::json!({"scripts": {"build": script}, "dependencies": {tool: "1"}})
                    .to_string();
            let files = [
                ("package.json", &*package),
                ("index.html", ""),
                (name, text),
            ];
            let tree = Tree(
                files
                    .map(|(path, text)| (path.to_owned(), text.to_owned()))
                    .into(),
            );
            let outcome = find(&tree, None)
                .map_or_else(|error| error.to_string(), |site| site.unwrap().directory);
            assert!(outcome.starts_with(expected), "{outcome}");
        }
    }
}
