//! The servers that the builds of frameworks generate.

use super::detect::Package;
use crate::tree::{self, Tree, join, setting};

/// Its paths start at the project.
#[derive(Debug, Default)]
pub(super) struct Generated {
    pub(super) kind: &'static str,
    pub(super) entry: String,
    /// The command line, unless that only runs the entry.
    pub(super) args: Vec<String>,
    /// The part of the build's output that is meant for browsers.
    pub(super) client: Option<String>,
    pub(super) warnings: Vec<String>,
}

type Files<'a> = [(&'a str, &'a str)];

/// `None` also if the framework is configured to build a static site.
pub(super) fn server(tree: &Tree, package: &Package<'_>) -> Option<Generated> {
    let build = package.script("build")?;
    let mut files = tree.named(|name| {
        let tool = name.split_once(".config.").map(|(tool, _)| tool);
        matches!(
            tool,
            Some("astro" | "svelte" | "vite" | "react-router" | "next" | "nuxt")
        )
    });
    files.retain(|(path, _)| tree::parent(path) == package.directory);
    let has = |parts: &[&str]| tree::find(&files, parts).is_some();
    if package.has("next") && !has(&["\"export\"", "'export'"]) && !build.contains("next export") {
        return Some(next(tree, package, &files));
    }
    let is_static = ["nuxt generate", "nuxi generate", "--prerender"]
        .iter()
        .any(|one| build.contains(one));
    if package.has("nuxt") && !is_static && !has(&["'static'", "\"static\"", "static: true"]) {
        // The server has the client's files, so that its route rules apply to them.
        let entry = join(package.directory, ".output/server/index.mjs");
        return Some(Generated {
            kind: "Nuxt",
            entry,
            ..Generated::default()
        });
    }
    if package.has("@adonisjs/core") && tree.has(&join(package.directory, "bin/server.ts")) {
        return Some(Generated {
            kind: "AdonisJS",
            entry: join(package.directory, "build/bin/server.js"),
            ..Generated::default()
        });
    }
    with_client(package, &files)
}

pub(super) fn is_workspace(tree: &Tree) -> bool {
    tree.has("pnpm-workspace.yaml") || tree.text("package.json").contains("\"workspaces\"")
}

/// Next.js serves its own files, because its `proxy.ts` may protect them.
fn next(tree: &Tree, package: &Package<'_>, files: &Files<'_>) -> Generated {
    let output = files.iter().find_map(|(_, text)| setting(text, "distDir"));
    let root = join(
        package.directory,
        &format!("{}/standalone", output.unwrap_or(".next")),
    );
    let inner = if is_workspace(tree) {
        package.directory
    } else {
        ""
    };
    Generated {
        kind: "Next.js",
        entry: join(&join(&root, inner), "server.js"),
        warnings: vec![
            "next: its image optimisation does not run; set `images.unoptimized`".to_owned(),
        ],
        ..Generated::default()
    }
}

fn with_client(package: &Package<'_>, files: &Files<'_>) -> Option<Generated> {
    let has = |part| tree::find(files, &[part]).is_some();
    let output = |key, default| {
        let directory = files.iter().find_map(|(_, text)| setting(text, key));
        join(package.directory, directory.unwrap_or(default))
    };
    let mut server = Generated::default();
    let (kind, directory, entry) = if has("@astrojs/node") {
        ("Astro", output("outDir", "dist"), "server/entry.mjs")
    } else if has("@sveltejs/adapter-node")
        || has("@sveltejs/adapter-auto") && !has("@sveltejs/adapter-static")
    {
        server.warnings.push("@sveltejs/adapter-node: it assumes HTTPS, and refuses forms from any other origin; see its manual for plain HTTP".to_owned());
        ("SvelteKit", output("out", "build"), "index.js")
    } else if package.has("@react-router/serve") && !has("ssr: false") {
        let directory = output("buildDirectory", "build");
        server.args = match package.directory {
            "" => vec![
                "react-router-serve".to_owned(),
                join(&directory, "server/index.js"),
            ],
            _ => package.run("start"),
        };
        ("React Router", directory, "server/index.js")
    } else {
        return None;
    };
    // With these settings, only the server knows where the files and their URLs are.
    let is_plain = !["base:", "basename:", "client:"].into_iter().any(has);
    Some(Generated {
        kind,
        entry: join(&directory, entry),
        client: is_plain.then(|| join(&directory, "client")),
        ..server
    })
}
