//! Finds what a package's server runs: from its framework's settings, the project's start command, or its `start` script.

use super::detect::{EXTENSIONS, Package, framework};
use super::frameworks;
use crate::handler::{Build, Handler};
use crate::launch::{Launch, Server, Step, is_worker_name};
use crate::tree::{Tree, extension, file_name, is_within, join, setting};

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
    "pm2-docker",
    "forever",
];
const SUBCOMMANDS: &[&str] = &["watch", "run", "start"];
const PRELOADS: &[&str] = &["-r", "--require", "--import"];
/// Other options of the runners that take a value.
const WITH_VALUE: &[&str] = &[
    "--env-file",
    "--loader",
    "--watch-path",
    "-P",
    "--project",
    "-i",
    "--instances",
    "--name",
];
/// Options of Node.js that change nothing in a pod. One that ends with `-` is a prefix.
const IMPLIED: &[&str] = &[
    "--enable-source-maps",
    "--experimental-",
    "--no-warnings",
    "--no-deprecation",
    "--trace-",
    "--watch",
];
/// Commands of packages that serve the script among their operands.
const SERVERS: &[&str] = &["react-router-serve", "remix-serve", "fastify"];
/// Commands of frameworks for which the entry stands.
const FRAMEWORKS: &[&str] = &["next", "nuxt", "nuxi", "vite", "astro", "nest"];

/// Text in a file that serves requests.
const LISTENS: &[&str] = &[
    ".listen(",
    "createServer(",
    ".serve(",
    "serve({",
    "serve(app",
];
/// Usual names of such a file.
const SERVER_NAMES: &[&str] = &["server", "app", "index", "main", "www", "api", "web"];
/// The least [`likelihood`] of a server.
const LIKELY: i8 = 2;

/// Its paths start at the project.
#[derive(Debug, Default)]
pub(crate) struct Start {
    /// A framework that generates the server.
    pub(crate) kind: Option<&'static str>,
    pub(crate) entry: String,
    /// The command line that the framework needs.
    pub(crate) args: Vec<String>,
    /// The part of the build's output that is meant for browsers.
    pub(crate) client: Option<String>,
    /// The commands of the package's script, unless a Procfile or Dockerfile starts the server.
    pub(crate) steps: Vec<Step>,
    pub(crate) warnings: Vec<String>,
}

impl Start {
    pub(crate) fn read(tree: &Tree, launch: &Launch, package: &Package<'_>) -> Option<Self> {
        let entry_of = |steps: &[Step]| server(tree, steps)?.targets.pop();
        let is_own = |entry: &String| owner(tree, entry) == package.directory;
        let launched = launch
            .starts()
            .find_map(|steps| entry_of(steps).filter(is_own));
        let mut scripts = ["start", "start:prod"]
            .map(|name| launch.package_script(tree, package.directory, name));
        let top = launch.package_script(tree, "", "start");
        if member(tree, &top).is_some_and(|directory| directory == package.directory) {
            scripts[0] = top;
        }
        let scripted = scripts
            .iter()
            .find_map(|steps| Some((entry_of(steps)?, steps)));
        // The last stage of a Dockerfile may be a worker's.
        let has_server = scripted
            .as_ref()
            .is_some_and(|(entry, _)| likelihood(tree, entry) >= LIKELY);
        let launched = launched.filter(|entry| !has_server || likelihood(tree, entry) >= 0);
        let (entry, steps) = match (launched, scripted) {
            (Some(entry), _) => (Some(entry), Vec::new()),
            (None, Some((entry, steps))) => (Some(entry), steps.clone()),
            (None, None) => (None, scripts[0].clone()),
        };
        let Some(generated) = frameworks::server(tree, package) else {
            return Some(Self {
                entry: entry?,
                steps,
                ..Self::default()
            });
        };
        let kind = Some(generated.kind);
        // These builds write no other server.
        let is_other = |entry: &String| {
            *entry != generated.entry
                && (tree.has(entry) || !["Next.js", "Nuxt", "AdonisJS"].contains(&generated.kind))
        };
        Some(match entry.filter(is_other) {
            // The project's own server may protect the client's files.
            Some(entry) => Self {
                kind,
                entry,
                steps,
                ..Self::default()
            },
            None => Self {
                kind,
                entry: generated.entry,
                args: generated.args,
                client: generated.client,
                steps,
                warnings: generated.warnings,
            },
        })
    }
}

/// The directory of the package that has a file.
pub(super) fn owner<'a>(tree: &Tree, path: &'a str) -> &'a str {
    let mut directories = path.rmatch_indices('/').map(|(end, _)| &path[..end]);
    directories
        .find(|directory| tree.has(&join(directory, "package.json")))
        .unwrap_or_default()
}

/// The directory of the package below the project's top in which the server among `steps` starts.
pub(super) fn member(tree: &Tree, steps: &[Step]) -> Option<String> {
    let step = &steps[server(tree, steps)?.index];
    let directory = step.directory().filter(|_| !is_preview(step))?;
    (!directory.is_empty() && tree.has(&join(&directory, "package.json"))).then_some(directory)
}

/// Such a command usually serves the front end of another server.
fn is_preview(step: &Step) -> bool {
    step.program() == "vite"
}

/// Rates a script as a server, by its code and its name. A worker or a task without a listener gets a negative number.
fn likelihood(tree: &Tree, path: &str) -> i8 {
    fn stem(path: &str) -> &str {
        file_name(path).split('.').next().unwrap_or_default()
    }
    let mut files = vec![(path, tree.text(path))];
    if !tree.has(path) {
        // The build writes it.
        files = tree.sources(EXTENSIONS);
        files.retain(|(own, _)| stem(own) == stem(path) && owner(tree, own) == owner(tree, path));
    }
    let listens = crate::tree::find(&files, LISTENS).is_some()
        || files.iter().any(|(_, text)| framework(text).is_some());
    // In `worker/index.js`, the directory has the name.
    let name = path.strip_prefix(owner(tree, path)).unwrap_or(path);
    let is_task = is_worker_name(name) || name.contains("migrat") || name.contains("seed");
    LIKELY * (i8::from(listens) - i8::from(is_task)) + i8::from(SERVER_NAMES.contains(&stem(path)))
}

/// The [`likelihood`] of a command's script, unless that is the handler's entry.
fn likelihood_of_other(tree: &Tree, server: &Server, handler: &Handler) -> Option<i8> {
    let path = server.targets.last()?;
    let is_entry = matches!(&handler.build, Build::Adapter { entry, .. } if entry == path);
    (!is_entry).then(|| likelihood(tree, path))
}

/// Whether a start command runs a worker or a task instead of the handler.
pub(crate) fn is_other_task(tree: &Tree, server: &Server, handler: &Handler) -> bool {
    likelihood_of_other(tree, server, handler).is_some_and(|rank| rank < 0)
}

/// Whether a step runs a server other than the handler.
pub(crate) fn is_other_server(tree: &Tree, step: &Step, handler: &Handler) -> bool {
    read(tree, step).and_then(|server| likelihood_of_other(tree, &server, handler)) >= Some(LIKELY)
}

/// The command that most likely runs a server. Of equal ones, it is the last in the foreground.
pub(crate) fn server(tree: &Tree, steps: &[Step]) -> Option<Server> {
    let servers = steps.iter().enumerate().filter_map(|(index, step)| {
        let is_framework = FRAMEWORKS.contains(&step.program()) && step.has_word(&["start", "preview"]);
        let mut server = if is_framework { Server::default() } else { read(tree, step)? };
        if !server.args.is_empty() {
            server.args = super::commands::placed(tree, step, server.args.clone()).unwrap_or_else(|reason| {
                server.warnings.push(format!("{}: the server's arguments are left out, because {reason}; set them with `args`", step.place));
                Vec::new()
            });
        }
        Some(Server { index, port: step.port(), ..server })
    });
    servers.max_by_key(|server| {
        let step = &steps[server.index];
        let rank = match server.targets.last() {
            Some(path) => likelihood(tree, path),
            None if is_preview(step) => LIKELY - 1,
            None => LIKELY + 1,
        };
        (rank, !step.is_background)
    })
}

/// The script that a command runs, with the command line that does the same in a pod.
pub(super) fn read(tree: &Tree, step: &Step) -> Option<Server> {
    let (program, local) = (step.program(), step.local_words(tree));
    let mut words = step.words.iter().zip(&local).skip(1).peekable();
    let (mut server, mut args, mut lost) = (Server::default(), Vec::new(), Vec::new());
    let entry;
    if SERVERS.contains(&program) {
        let is_script = |word: &&String| matches!(extension(word), "js" | "mjs" | "cjs" | "ts");
        entry = locate(tree, step, step.words.iter().rfind(is_script)?)?;
        args.push(program);
    } else if RUNNERS.contains(&program) {
        words.next_if(|(word, _)| program != "node" && SUBCOMMANDS.contains(&word.as_str()));
        args.push("node");
        while let Some((_, option)) = words.next_if(|(word, _)| word.starts_with('-')) {
            let name = option.split('=').next()?;
            let has_value = name == option
                && (PRELOADS.contains(&name) || WITH_VALUE.contains(&name) || program == "nodemon");
            let value = words
                .next_if(|_| has_value)
                .map(|(_, value)| value.as_str());
            if ["-e", "-p", "--eval", "--print"].contains(&name) && program == "node" {
                return None;
            } else if PRELOADS.contains(&name) {
                args.extend([option.as_str()].into_iter().chain(value));
            } else if program == "node" && !IMPLIED.iter().any(|one| name.starts_with(one)) {
                lost.push(name.escape_debug().to_string());
            }
        }
        let (operand, _) = words.next()?;
        let is_pm2 = program.starts_with("pm2");
        let settings = step
            .path(operand)
            .filter(|path| is_pm2 && is_pm2_file(path));
        let text = settings.as_ref().map_or("", |path| tree.text(path));
        let script = |app| locate(tree, step, setting(app, "script")?);
        let apps = pm2_apps(text).into_iter().rev();
        let app = apps
            .max_by_key(|app| script(app).map(|path| likelihood(tree, &path)))
            .unwrap_or(text);
        entry = locate(tree, step, setting(app, "script").unwrap_or(operand))?;
        args.push(&entry);
        if is_pm2 {
            read_pm2(step, settings.as_deref(), text, app, &mut server);
            words.find(|(word, _)| *word == "--");
        }
    } else {
        return None;
    }
    args.extend(words.map(|(_, word)| word.as_str()));
    if args != ["node", entry.as_str()] {
        server.args = args.into_iter().map(str::to_owned).collect();
    }
    if !lost.is_empty() {
        let (place, lost) = (&step.place, lost.join(", "));
        server.warnings.push(format!("{place}: these options of Node.js are not taken over: {lost}. See `memory` under [limits], and `env-files`"));
    }
    server.targets.push(entry);
    Some(server)
}

fn is_pm2_file(path: &str) -> bool {
    path.contains("ecosystem.")
        || path.contains(".config.")
        || ["json", "yml", "yaml"].contains(&extension(path))
}

/// The innermost objects that have a `script`.
fn pm2_apps(text: &str) -> Vec<&str> {
    let (mut open, mut apps) = (Vec::new(), Vec::new());
    // Bounds the time for deeply nested text.
    for (index, brace) in text.match_indices(['{', '}']).take(400) {
        if brace == "{" {
            open.push(index);
        } else if let Some(app) = open
            .pop()
            .map(|start| &text[start..index])
            .filter(|app| setting(app, "script").is_some())
        {
            apps.push(app);
            open.clear();
        }
    }
    apps
}

/// `app` is the server's part of the file's `text`.
fn read_pm2(step: &Step, path: Option<&str>, text: &str, app: &str, server: &mut Server) {
    let listed = app.split_once("instances").map(|(_, rest)| {
        let rest = rest.trim_start_matches(['"', '\'', ':', ' ']);
        rest.split(['"', '\'', ',', '\n', '}'])
            .next()
            .unwrap_or_default()
            .trim()
    });
    if let Some(count) = step.option(&["-i", "--instances"]).or(listed) {
        server.workers = count.parse().ok().filter(|count| *count > 0);
        let warning = || {
            format!(
                "{}: the number of instances depends on the machine; set `workers` under [sandbox]",
                step.place
            )
        };
        server
            .warnings
            .extend(server.workers.is_none().then(warning));
    }
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let has_variables = words.any(|word| {
        word != "NODE_ENV"
            && word.len() > 2
            && word.chars().all(|c| c.is_ascii_uppercase() || c == '_')
    });
    if let Some(path) = path
        .filter(|_| has_variables || text.contains("args") || text.matches("script").count() > 1)
    {
        let others = pm2_apps(text)
            .into_iter()
            .filter(|one| *one != app)
            .filter_map(|one| setting(one, "script"));
        let others = String::from_iter(
            others.map(|script| format!("\n  {} does not run", script.escape_debug())),
        );
        server.warnings.push(format!("{path}: only the server's script and instances are taken over; set its variables under [env], its arguments as `args`, and further applications under [[workers]]{others}"));
    }
}

/// The TypeScript file from which `tsc` would write `path`, in a package without a `build` script. The adapter compiles it.
fn source_of_output(tree: &Tree, path: &str) -> Option<String> {
    let directory = owner(tree, path);
    let settings = tree.text(&join(directory, "tsconfig.json"));
    let output = join(directory, setting(settings, "outDir")?);
    let root = join(directory, setting(settings, "rootDir").unwrap_or("src"));
    let rest = path.strip_prefix(&output)?.trim_end_matches(".js");
    let sources = [".ts", "/index.ts"].map(|end| format!("{root}{rest}{end}"));
    sources.into_iter().find(|path| tree.has(path))
}

/// The file that Node.js runs for an operand. The build may not have written it yet.
fn locate(tree: &Tree, step: &Step, operand: &str) -> Option<String> {
    let mut path = step.path(operand)?;
    let manifest = |directory: &str| {
        serde_json::from_str::<serde_json::Value>(tree.text(&join(directory, "package.json"))).ok()
    };
    if let Some(manifest) = manifest(&path) {
        path = join(&path, manifest["main"].as_str().unwrap_or("index.js"));
    }
    let candidates =
        ["", ".js", ".ts", "/index.js", "/index.ts"].map(|end| join("", &format!("{path}{end}")));
    let found = candidates
        .into_iter()
        .find(|path| tree.has(path))
        .or_else(|| {
            let directory = owner(tree, &path);
            if manifest(directory)?["scripts"].get("build").is_none() {
                return source_of_output(tree, &path);
            }
            let is_top = crate::tree::parent(&path) == directory;
            Some(match (extension(file_name(&path)), is_top) {
                ("", false) => format!("{path}.js"),
                ("", true) => format!("{path}/index.js"),
                _ => path.clone(),
            })
        })?;
    (extension(&found) != "json" && !is_within(&found, "node_modules") && !is_within(&found, ".."))
        .then_some(found)
}
