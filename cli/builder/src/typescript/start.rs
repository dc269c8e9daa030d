//! Finds what a package's server runs: from its framework's settings, or from its `start` script.

use super::detect::Package;
use crate::shell::{self, Command};
use crate::tree::{self, Tree, extension, join, setting};

/// Programs whose first operand is a script, and their subcommands.
const RUNNERS: &[&str] = &[
    "node",
    "tsx",
    "ts-node",
    "ts-node-dev",
    "nodemon",
    "bun",
    "pm2",
    "pm2-runtime",
];
const SUBCOMMANDS: &[&str] = &["watch", "run", "start"];
const PRELOADS: &[&str] = &["-r", "--require", "--import"];
/// Other options of the runners that take a value.
const WITH_VALUE: &[&str] = &["--env-file", "--loader", "--watch-path", "-P", "--project"];
/// Commands of packages that serve the script among their operands.
const SERVERS: &[&str] = &["react-router-serve", "remix-serve", "fastify"];
const SCRIPT_DEPTH_MAX: usize = 3;
const COMMANDS_MAX: usize = 16;

/// Its paths start at the package.
#[derive(Debug, Default)]
pub(crate) struct Start {
    /// A framework that generates the server.
    pub(crate) kind: Option<&'static str>,
    pub(crate) entry: String,
    /// The command line, unless that only runs the entry.
    pub(crate) args: Vec<String>,
    /// The part of the build's output that is meant for browsers.
    pub(crate) client: Option<String>,
    /// A shell command that completes the output of the `build` script.
    pub(crate) after_build: Option<&'static str>,
    pub(crate) warnings: Vec<String>,
}

impl Start {
    pub(crate) fn read(tree: &Tree, package: &Package<'_>) -> Option<Self> {
        let mut scripts = ["start", "start:prod"].into_iter();
        let scripted = scripts.find_map(|name| from_script(tree, package, name));
        let generated = next(tree, package).or_else(|| generated(tree, package));
        match (generated, scripted) {
            (Some(mut start), Some(scripted)) if start.entry == scripted.entry => {
                start.args = scripted.args;
                start.warnings.extend(scripted.warnings);
                Some(start)
            }
            // The project's own server may protect the client's files.
            (Some(Self { kind, .. }), Some(scripted)) => Some(Self { kind, ..scripted }),
            (start, scripted) => start.or(scripted),
        }
    }
}

/// Next.js serves its own files, because its `proxy.ts` may protect them.
fn next(tree: &Tree, package: &Package<'_>) -> Option<Start> {
    package.script("build")?;
    let mut files = tree.named(|name| name.starts_with("next.config."));
    files.retain(|(path, _)| tree::parent(path) == package.directory);
    tree::find(&files, &["\"standalone\"", "'standalone'"])?;
    // The server has another path in a workspace, and with these settings.
    let is_plain = package.directory.is_empty()
        && tree::find(&files, &["distDir", "outputFileTracingRoot"]).is_none();
    is_plain.then(|| Start {
        kind: Some("Next.js"),
        entry: ".next/standalone/server.js".to_owned(),
        after_build: Some(
            "cp -R .next/static .next/standalone/.next && (test ! -d public || cp -R public .next/standalone)",
        ),
        warnings: vec![
            "next: its edge runtime and its image optimisation do not run; use proxy.ts instead of middleware.ts, and set `images.unoptimized`".to_owned(),
        ],
        ..Start::default()
    })
}

fn generated(tree: &Tree, package: &Package<'_>) -> Option<Start> {
    package.script("build")?;
    let mut files = tree.named(|name| {
        let tool = name.split_once(".config.").map(|(tool, _)| tool);
        matches!(tool, Some("astro" | "svelte" | "vite" | "react-router"))
    });
    files.retain(|(path, _)| tree::parent(path) == package.directory);
    let has = |part| tree::find(&files, &[part]).is_some();
    let text = String::from_iter(files.iter().map(|(_, text)| format!("{text}\n")));
    let output = |key, default| setting(&text, key).unwrap_or(default);

    let mut start = Start::default();
    let (kind, directory, entry) = if has("@astrojs/node") {
        ("Astro", output("outDir", "dist"), "server/entry.mjs")
    } else if has("@sveltejs/adapter-node") {
        start.warnings.push("@sveltejs/adapter-node: it assumes HTTPS, and refuses forms from any other origin; see its manual for plain HTTP".to_owned());
        ("SvelteKit", output("out", "build"), "index.js")
    } else if package.has("@react-router/serve") && !has("ssr: false") {
        let directory = output("buildDirectory", "build");
        let server = join(directory, "server/index.js");
        start.args = vec!["react-router-serve".to_owned(), server];
        ("React Router", directory, "server/index.js")
    } else {
        return None;
    };
    // With these settings, only the server knows where the files and their URLs are.
    let is_plain = !["base:", "basename:", "client:"].into_iter().any(has);
    Some(Start {
        kind: Some(kind),
        entry: join(directory, entry),
        client: is_plain.then(|| join(directory, "client")),
        ..start
    })
}

/// The commands of a script, of its `pre` script and of the scripts that they run, except `build`.
fn expand(package: &Package<'_>, name: &str, depth: usize) -> Vec<Command> {
    let texts = [package.script(&format!("pre{name}")), package.script(name)];
    let commands = texts.into_iter().flatten().flat_map(shell::commands);
    let inner = |command: Command| {
        let words = Vec::from_iter(command.words.iter().map(String::as_str));
        match words[..] {
            ["npm" | "pnpm" | "yarn", "run", name] | ["npm" | "pnpm" | "yarn", name]
                if package.script(name).is_some() && depth < SCRIPT_DEPTH_MAX =>
            {
                match name {
                    "build" => Vec::new(),
                    _ => expand(package, name, depth + 1),
                }
            }
            _ if package.script("build") == Some(words.join(" ").as_str()) => Vec::new(),
            _ => vec![command],
        }
    };
    commands.take(COMMANDS_MAX).flat_map(inner).collect()
}

fn from_script(tree: &Tree, package: &Package<'_>, name: &str) -> Option<Start> {
    let mut commands = expand(package, name, 0);
    let mut found = commands.iter().enumerate().rev();
    let (index, mut start) =
        found.find_map(|(index, one)| Some((index, from_words(tree, package, &one.words)?)))?;
    let place = join(package.directory, "package.json");
    if (commands.remove(index).needs_shell || !package.directory.is_empty())
        && !std::mem::take(&mut start.args).is_empty()
    {
        start.warnings.push(format!(
            "{place}: the options and variables of its `{name}` script are left out; set them with `args` and [env]"
        ));
    }
    start.warnings.extend(commands.iter().map(|command| {
        format!(
            "{place}: {:?} of its `{name}` script does not run; if it is needed, set it as `command` under [build] or [release]",
            command.words.join(" ")
        )
    }));
    Some(start)
}

fn from_words(tree: &Tree, package: &Package<'_>, words: &[String]) -> Option<Start> {
    let mut words = words.iter().map(String::as_str).peekable();
    let is_prefix = |word: &&str| word.contains('=') || ["cross-env", "env", "npx"].contains(word);
    let mut args = Vec::from_iter(std::iter::from_fn(|| words.next_if(is_prefix)));
    args.retain(|word| word.contains('=') && *word != "NODE_ENV=production");
    let program = words.next()?;
    let entry;
    if SERVERS.contains(&program) {
        let is_script = |word: &&str| matches!(extension(word), "js" | "mjs" | "cjs" | "ts");
        entry = locate(tree, package, words.clone().rfind(is_script)?)?;
        args.push(program);
    } else if RUNNERS.contains(&program) {
        words.next_if(|word| program != "node" && SUBCOMMANDS.contains(word));
        args.push("node");
        while let Some(option) = words.next_if(|word| word.starts_with('-')) {
            let has_value = PRELOADS.contains(&option)
                || WITH_VALUE.contains(&option)
                || program == "nodemon" && !option.contains('=');
            let value = words.next_if(|_| has_value);
            if PRELOADS.contains(&option.split('=').next()?) {
                args.extend([option].into_iter().chain(value));
            }
        }
        let operand = words.next()?;
        let listed = setting(tree.text(&join(package.directory, operand)), "script");
        let listed = listed.filter(|_| operand.contains("ecosystem."));
        entry = locate(tree, package, listed.unwrap_or(operand))?;
        args.push(&entry);
        if program.starts_with("pm2") {
            words.find(|word| *word == "--");
        }
    } else {
        return None;
    }
    args.extend(words);
    if args == ["node", entry.as_str()] {
        args.clear();
    }
    let args = Vec::from_iter(args.into_iter().map(str::to_owned));
    Some(Start {
        entry,
        args,
        ..Start::default()
    })
}

/// The file that Node.js runs for an operand. The build may not have written it yet.
fn locate(tree: &Tree, package: &Package<'_>, operand: &str) -> Option<String> {
    let path = match join("", operand) {
        path if path.is_empty() => join("", package.json["main"].as_str().unwrap_or("index.js")),
        path => path,
    };
    let candidates = ["", ".js", ".ts", "/index.js", "/index.ts"].map(|end| format!("{path}{end}"));
    let exists = |path: &String| tree.has(&join(package.directory, path));
    let found = candidates.into_iter().find(exists).or_else(|| {
        package.script("build")?;
        Some(
            match (extension(tree::file_name(&path)), path.contains('/')) {
                ("", true) => format!("{path}.js"),
                ("", false) => format!("{path}/index.js"),
                _ => path,
            },
        )
    })?;
    (extension(&found) != "json" && !found.starts_with("node_modules/")).then_some(found)
}
