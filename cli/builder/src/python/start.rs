//! Finds the server among the commands that start a Python application, and reads its options.

use super::commands::{in_pod, own_module, program_words};
use crate::launch::{Server, Step, ini_entries, is_uwsgi_command};
use crate::shell;
use crate::tree::{Tree, extension, file_name, join};

/// Servers whose argument is `MODULE[:ATTRIBUTE]`, by the names of their modules.
pub(super) const SERVERS: &[&str] = &[
    "uvicorn",
    "gunicorn",
    "hypercorn",
    "daphne",
    "granian",
    "waitress",
    "uwsgi",
];
/// Options without a value.
const FLAGS: &[&str] = &[
    "factory",
    "call",
    "preload",
    "reload",
    "proxy-headers",
    "no-access-log",
    "access-log",
    "no-server-header",
    "capture-output",
    "master",
    "enable-threads",
    "noreload",
    "debug",
];
/// Options whose task the node has. One that ends with `-` is a prefix.
const IMPLIED: &[&str] = &[
    "b",
    "bind",
    "host",
    "p",
    "port",
    "listen",
    "k",
    "worker-class",
    "worker-tmp-dir",
    "n",
    "name",
    "preload",
    "loop",
    "http",
    "ws",
    "interface",
    "reload",
    "noreload",
    "factory",
    "call",
    "proxy-headers",
    "forwarded-allow-ips",
    "no-server-header",
    "capture-output",
    "log-",
    "access-",
    "error-",
    "no-access-log",
    "keep-alive",
    "timeout-keep-alive",
    "max-requests",
    "max-requests-jitter",
    "user",
    "group",
    "pid",
    "master",
    "socket",
    "http-socket",
    "enable-threads",
    "die-on-term",
    "vacuum",
    "uid",
    "gid",
    "pidfile",
    "strict",
    "need-app",
    "lazy-apps",
    "single-interpreter",
    "thunder-lock",
    "buffer-size",
    "post-buffering",
    "plugin",
    "plugins",
    "auto-procname",
    "disable-logging",
    "disable-write-exception",
    "ignore-",
    "if-",
    "endif",
    "h",
];
/// Options that the adapter applies in the command line of gunicorn or uvicorn.
const KEPT: &[&str] = &["root-path", "lifespan", "chdir", "app-dir", "pythonpath"];
const WAITRESS_THREADS: u32 = 4;
/// In place of the greenlets of gevent or eventlet, which a process does not have.
const GREENLET_THREADS: u32 = 32;
const GUNICORN_SETTINGS: &str = "gunicorn.conf.py";

/// A development server is usually the other branch of a condition.
pub(crate) fn server(tree: &Tree, steps: &[Step]) -> Option<Server> {
    let rank = |step: &Step| {
        (
            SERVERS.contains(&program(step)),
            is_server(step),
            !step.is_background,
            is_server(step) && !step.is_conditional,
        )
    };
    let (index, step) = steps
        .iter()
        .enumerate()
        .max_by_key(|(_, step)| rank(step))?;
    let mut server = Server {
        index,
        port: step.port(),
        ..Server::default()
    };
    if is_server(step) {
        read_options(tree, step, &mut server);
    } else {
        let is_own = |words: &Vec<String>| own_module(tree, &words[0]).is_some();
        let words = (in_pod(tree, step).ok())
            .or_else(|| program_words(tree, step).ok().filter(is_own))
            .filter(|_| !step.has_word(&["migrate", "upgrade"]))?;
        let script = words.iter().find(|word| extension(word) == "py").cloned();
        let module = step.option(&["-m"]).map(str::to_owned);
        let own = || own_module(tree, &words[0]);
        server.targets.extend(script.or(module).or_else(own));
        server.script = words;
    }
    let directory = step.directory().unwrap_or_default();
    if !directory.is_empty() && !server.script.is_empty() {
        server.warnings.push(format!(
            "{}: the server starts in {directory:?}, but a pod starts at the top of the project; check its relative paths",
            step.place
        ));
    } else if !directory.is_empty() && step.option(&["--chdir"]).is_none() {
        let words = [
            "gunicorn",
            server
                .targets
                .first()
                .filter(|one| one.contains(':'))
                .map_or("MODULE:ATTRIBUTE", String::as_str),
            "--chdir",
            &directory,
        ];
        server.warnings.push(format!(
            "{}: the server starts in {directory:?}, but a pod starts at the top of the project; if the code uses relative paths, set `args = {}`",
            step.place,
            crate::credentials::list(&words.map(str::to_owned))
        ));
    }
    Some(server)
}

/// Whether a variable holds options of the step's server that [`server`] reads.
pub(crate) fn is_option_variable(step: &Step, name: &str) -> bool {
    match program(step) {
        "gunicorn" => name == "GUNICORN_CMD_ARGS",
        "uvicorn" => {
            name.starts_with("UVICORN_") && !["UVICORN_APP", "UVICORN_FACTORY"].contains(&name)
        }
        _ => false,
    }
}

fn options_in_variables(step: &Step) -> Vec<(String, String)> {
    let mut options = Vec::new();
    for (name, variable) in step.variables.iter() {
        let Some(value) = variable
            .value
            .as_ref()
            .filter(|_| is_option_variable(step, name))
        else {
            continue;
        };
        if let Some(key) = name.strip_prefix("UVICORN_") {
            options.push((key.to_lowercase().replace('_', "-"), value.clone()));
        } else if let Some(command) = shell::commands(&format!("gunicorn {value}")).first() {
            let words = Vec::from_iter(command.words.iter().map(|word| shell::written(word)));
            options.extend(split(&words, "gunicorn").0);
        }
    }
    options
}

fn read_options(tree: &Tree, step: &Step, server: &mut Server) {
    let (place, name) = (&step.place, program(step));
    let (own, operands) = split(&step.local_words(tree), name);
    // The command line takes precedence.
    let mut options = [options_in_variables(step), own].concat();
    let mut lost = Vec::new();
    if name == "uwsgi" {
        let files = options
            .iter()
            .filter(|(key, _)| key == "ini")
            .map(|(_, path)| path);
        let file = files
            .chain(&operands)
            .find_map(|word| tree.0.get(word).or(tree.0.get(&step.path(word)?)));
        options.retain(|(key, _)| key != "ini" || file.is_none());
        let entries = file.iter().flat_map(|text| ini_entries(text));
        // The commands in the file are steps of their own.
        let entries = entries
            .filter(|(_, key, value)| !key.starts_with('[') && !is_uwsgi_command(key, value));
        options.extend(entries.map(|(_, key, value)| (key.to_owned(), value.to_owned())));
    }
    let call = if step.has_word(&["--factory", "--call"]) {
        "()"
    } else {
        ""
    };
    let callable = options
        .iter()
        .rfind(|(key, _)| name == "uwsgi" && key == "callable");
    let mut kept = Vec::new();
    server.threads = (name == "waitress").then_some(WAITRESS_THREADS);
    for (key, value) in &options {
        match key.as_str() {
            "w" | "workers" | "processes" if name != "uwsgi" || key != "w" => match value.parse() {
                Ok(count) => server.workers = Some(count),
                Err(_) => server.warnings.push(format!(
                    "{place}: the number of workers is not known; set `workers` under [sandbox]"
                )),
            },
            "e" | "env" => {
                let pair = value.split_once('=');
                server
                    .variables
                    .extend(pair.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            "app" => server.targets.push(value.clone()),
            "w" | "module" | "wsgi" | "wsgi-file" => server.targets.push(match callable {
                Some((_, attribute)) if !value.contains(':') => format!("{value}:{attribute}"),
                _ => target(value, call),
            }),
            "callable" if callable.is_some() => {}
            "http" | "http-socket" | "b" | "bind" | "port" => {
                server.port = server.port.or(value
                    .rsplit(':')
                    .next()
                    .and_then(|port| port.parse().ok())
                    .filter(|port| *port != 0))
            }
            "chdir" | "app-dir" | "pythonpath" if step.path(value).as_deref() == Some("") => {}
            key if KEPT.contains(&key) && ["gunicorn", "uvicorn"].contains(&name) => {
                let moved = step
                    .option(&["--chdir"])
                    .filter(|_| key == "chdir")
                    .and_then(|path| step.path(path));
                let moved = moved.map(|path| {
                    if path.is_empty() {
                        ".".to_owned()
                    } else {
                        path
                    }
                });
                kept.extend([format!("--{key}"), moved.unwrap_or_else(|| value.clone())]);
            }
            "threads" if ["gunicorn", "uwsgi", "waitress"].contains(&name) => match value.parse() {
                Ok(count) => server.threads = Some(count),
                Err(_) => server.warnings.push(format!(
                    "{place}: the number of threads is not known; set `threads` under [sandbox]"
                )),
            },
            "k" | "worker-class" if value.contains("gevent") || value.contains("eventlet") => {
                server.threads = server.threads.or(Some(GREENLET_THREADS));
            }
            "c" | "config" => server.warnings.push(settings_warning(value)),
            key if IMPLIED
                .iter()
                .any(|one| key == *one || one.ends_with('-') && key.starts_with(one)) => {}
            key => lost.push(key.to_owned()),
        }
    }
    let has = |names: &[&str]| options.iter().any(|(key, _)| names.contains(&key.as_str()));
    if has(&["preload"]) || name == "uwsgi" && !has(&["lazy-apps", "lazy"]) {
        let is_asgi = |(_, value): &(String, String)| value.contains("UvicornWorker");
        merge_workers(place, options.iter().any(is_asgi), server);
    }
    let has_subcommand = matches!(name, "flask" | "fastapi");
    for word in operands
        .iter()
        .filter(|word| !(has_subcommand && ["run", "dev"].contains(&word.as_str())))
        .filter(|word| !word.starts_with(|c: char| c.is_ascii_digit()))
    {
        if word.contains('$') {
            server.warnings.push(format!(
                "{place}: the server's argument {word:?} depends on a variable; check the entry"
            ));
        }
        server.targets.push(target(word, call));
    }
    server
        .targets
        .sort_by_key(|target| target.ends_with(":application"));
    let of_flask = step.variables.get("FLASK_APP").filter(|_| name == "flask");
    server
        .targets
        .extend(of_flask.and_then(|one| one.value.clone()));
    if let (false, Some(target)) = (kept.is_empty(), operands.first()) {
        let factory = step
            .has_word(&["--factory"])
            .then(|| "--factory".to_owned());
        server.args = [name.to_owned(), target.clone()]
            .into_iter()
            .chain(kept)
            .chain(factory)
            .collect();
    }
    let implicit = join(&step.directory().unwrap_or_default(), GUNICORN_SETTINGS);
    if name == "gunicorn" && tree.has(&implicit) && step.option(&["-c", "--config"]).is_none() {
        server.warnings.push(settings_warning(&implicit));
    }
    lost.sort();
    lost.dedup();
    if !lost.is_empty() {
        server.warnings.push(format!(
            "{place}: the node is the server, so these options of {name} are not taken over: {}. See [limits] and [gateway]",
            lost.join(", ").escape_debug()
        ));
    }
}

/// Forked workers share the results of one import, such as a random key, which separate processes would not.
fn merge_workers(place: &str, is_asgi: bool, server: &mut Server) {
    let Some(count) = server.workers.filter(|count| *count > 1) else {
        return;
    };
    server.workers = Some(1);
    if !is_asgi {
        server.threads = Some(count.saturating_mul(server.threads.unwrap_or(1)));
    }
    server.warnings.push(format!(
        "{place}: the server forks its workers after one import, so they become one process; if each may import the application itself, set `workers = {count}` under [sandbox]"
    ));
}

fn settings_warning(path: &str) -> String {
    format!(
        "{}: the server's settings and hooks in it do not apply; set its `workers` and `threads` under [sandbox]",
        path.escape_debug()
    )
}

/// The files that may have the module of a server's target.
pub(super) fn files_of(target: &str) -> Vec<String> {
    let module = target.split(':').next().unwrap_or_default();
    if extension(module) == "py" {
        return vec![module.trim_start_matches("./").to_owned()];
    }
    let module = module.replace('.', "/");
    vec![format!("{module}.py"), format!("{module}/__init__.py")]
}

/// `MODULE:ATTRIBUTE`, or a file.
fn target(word: &str, call: &str) -> String {
    match word.contains(':') || extension(word) == "py" {
        true => format!("{word}{call}"),
        false => format!("{word}:application"),
    }
}

/// The options without their dashes, and the operands.
fn split(words: &[String], program: &str) -> (Vec<(String, String)>, Vec<String>) {
    let start = words
        .iter()
        .position(|word| file_name(word).starts_with(program));
    let mut words = words.iter().skip(start.unwrap_or_default() + 1).peekable();
    let (mut options, mut operands) = (Vec::new(), Vec::new());
    while let Some(word) = words.next() {
        let (key, attached) = match (word.strip_prefix("--"), word.strip_prefix('-')) {
            (Some(long), _) => long
                .split_once('=')
                .map_or((long, None), |(key, value)| (key, Some(value))),
            (_, Some(short)) => match short.split_at_checked(1) {
                Some((key, value)) if !value.is_empty() => {
                    (key, Some(value.trim_start_matches('=')))
                }
                _ => (short, None),
            },
            _ => {
                operands.push(word.clone());
                continue;
            }
        };
        let is_value = |next: &&String| *next == "-" || !next.starts_with('-');
        let value = attached.or_else(|| {
            words
                .next_if(|next| !FLAGS.contains(&key) && is_value(next))
                .map(String::as_str)
        });
        options.push((key.to_owned(), value.unwrap_or_default().to_owned()));
    }
    (options, operands)
}

/// The program's name, or the module of `python -m`.
pub(super) fn program(step: &Step) -> &str {
    let is_other_option = |word: &&String| word.starts_with('-') && *word != "-m";
    let mut rest = step.words.iter().skip(1).skip_while(is_other_option);
    match (rest.next(), rest.next()) {
        (Some(option), Some(module)) if step.program().starts_with("python") && option == "-m" => {
            module
        }
        _ => step.program().trim_end_matches("-serve"),
    }
}

pub(crate) fn is_server(step: &Step) -> bool {
    SERVERS.contains(&program(step))
        || step.has_word(&["runserver"])
        || matches!(program(step), "flask" | "fastapi") && step.has_word(&["run", "dev"])
}
