//! The settings of a program with its own `main`, from its code and the commands that start it.

use std::collections::{BTreeMap, BTreeSet};

use euston_project::{Adapter, ImageConfig, Protocol};

use super::application::{Application, Started};
use super::draft::Draft;
use crate::docker::Image;
use crate::handler::Build;
use crate::launch::{DEFAULT_PORT, Step};
use crate::tree::{extension, file_name, is_comment, is_within, join, parent};
use crate::{credentials, go};

/// Programs that start the service in turn.
const LAUNCHERS: &[&str] = &[
    "dumb-init",
    "tini",
    "sh",
    "ash",
    "bash",
    "dockerize",
    "supervisord",
    "go",
    "cargo",
    "air",
    "dlv",
    "make",
    "litestream",
];
/// In Go and Rust, these precede the address of a listener.
const LISTENS: &[&str] = &[
    "Serve(\"",
    "ServeTLS(\"",
    "Listen(\"",
    ".Run(\"",
    ".Start(\"",
    "Addr:\"",
    "bind(",
    "SocketAddr::from(",
];

/// Takes over the program's command line. The Dockerfile's has precedence, because the image keeps its paths.
pub(super) fn take_over(app: &Application<'_>, draft: &mut Draft) -> Started {
    let (launch, mut started) = (&app.launch, Started::default());
    draft.image.working_dir = launch
        .image
        .as_ref()
        .and_then(|image| image.file.config.working_dir.clone());
    for (steps, is_container) in [(&launch.container, true), (&launch.web, false)] {
        let mut steps = steps.clone();
        let rank = |index: &usize| (!steps[*index].is_background, !steps[*index].is_conditional);
        let known = (0..steps.len())
            .filter(|index| is_built(app, &steps[*index]))
            .max_by_key(rank);
        let index = known.or(steps.len().checked_sub(1));
        let Some(step) = index.map(|index| steps.remove(index)) else {
            continue;
        };
        let (place, line) = (&step.place, credentials::line(&step.words));
        if !may_be_program(app, &step) || known.is_none() && !steps.is_empty() {
            draft.warn(format!("{place}: `{line}` does not run, and the program starts without arguments; list it and its arguments as `cmd` under [image]"));
        } else if let Some(first) = started.servers.first() {
            if first.words[1..] != step.words[1..] {
                draft.warn(format!("{place}: `{line}` does not run, because the Dockerfile has another start command; check `cmd` under [image]"));
            }
        } else {
            take_command_line(app, &step, is_container, draft);
        }
        started.servers.push(step);
        started.others.extend(steps);
    }
    let commands = started
        .others
        .iter()
        .chain(&launch.release)
        .chain(launch.workers.iter().flat_map(|(_, steps)| steps));
    if commands.into_iter().any(|step| is_own(app, step, draft)) {
        // Other commands replace `cmd`, and follow the entrypoint.
        let mut words = [&draft.image.entrypoint[..], &draft.image.cmd[..]].concat();
        draft.image.cmd = words.split_off(words.len().min(1));
        draft.image.entrypoint = words;
    }
    started
}

fn take_command_line(app: &Application<'_>, step: &Step, is_container: bool, draft: &mut Draft) {
    let mut words = step.words.clone();
    if step.needs_shell || credentials::hidden(&words) != words {
        let (key, shown) = if is_container {
            ("`cmd = {}` under [image]", &words[..])
        } else {
            ("`args = {}`", &words[1..])
        };
        let line = key.replace("{}", &credentials::list(shown));
        draft.warn(format!("{}: the program's arguments need a shell or have a credential, so they are left out; without those, set {line}", step.place));
        words.truncate(1);
    }
    let Some(image) = app.launch.image.as_ref().filter(|_| is_container) else {
        draft.args = words.split_off(1);
        return;
    };
    let config = &image.file.config;
    let has_entrypoint = !config.entrypoint.is_empty()
        && words.len() > config.cmd.len()
        && words.ends_with(&config.cmd);
    draft.image.cmd = words.split_off(if has_entrypoint {
        words.len() - config.cmd.len()
    } else {
        0
    });
    draft.image.entrypoint = words;
    if let Some(directory) = step.image_path(".") {
        draft.image.working_dir = (directory != "/").then_some(directory);
    }
}

/// False for flags, scripts and launchers.
fn may_be_program(app: &Application<'_>, step: &Step) -> bool {
    let (word, name) = (&step.words[0], step.program());
    let is_file = step
        .path(word)
        .is_some_and(|path| app.tree.text(&path).starts_with("#!"));
    !word.starts_with('-')
        && !word.contains(|c: char| c.is_whitespace() || c.is_control() || "$[".contains(c))
        && !["", ".", ".."].contains(&name)
        && !LAUNCHERS.contains(&name)
        && extension(name) != "sh"
        && !is_file
}

/// Whether the project's files show that a step runs the program of the entry.
fn is_built(app: &Application<'_>, step: &Step) -> bool {
    let (name, code) = (step.program(), &app.handler.path);
    let details = app.launch.image.as_ref().map(|image| &image.details);
    let built = details
        .iter()
        .flat_map(|details| &details.programs)
        .find(|one| one.path.as_deref().map(file_name) == Some(name));
    if let Some(program) = built {
        return program.package == parent(code);
    }
    let module = app
        .tree
        .text("go.mod")
        .lines()
        .find_map(|line| line.strip_prefix("module "));
    let own = match &app.handler.build {
        Build::Adapter { entry, .. } if entry != "." => Some(entry.as_str()),
        _ => module.map(str::trim),
    };
    let mut products = details
        .iter()
        .flat_map(|details| &details.products)
        .filter(|one| !one.is_foreign);
    // An image may rename its only program.
    let is_only = matches!((products.next(), products.next()), (Some(one), None) if file_name(&one.destination) == name);
    may_be_program(app, step) && (own.map(file_name) == Some(name) || is_only)
}

fn is_own(app: &Application<'_>, step: &Step, draft: &Draft) -> bool {
    let path = draft.image.program_path();
    let of_procfile = app
        .launch
        .web
        .last()
        .filter(|web| may_be_program(app, web))
        .map(Step::program);
    path.as_deref().map(file_name).or(of_procfile) == Some(step.program()) || is_built(app, step)
}

/// The arguments that run a step in a pod, or why there are none.
pub(super) fn in_pod(
    app: &Application<'_>,
    step: &Step,
    draft: &Draft,
) -> Result<Vec<String>, &'static str> {
    match &step.words[1..] {
        _ if !is_own(app, step, draft) => Err("a command can run only the service's own program"),
        [] => Err("without arguments, the program starts the service"),
        arguments => Ok(arguments.to_vec()),
    }
}

/// Adds the settings that depend on the others: the port, the build's options, and the files that the code opens.
pub(super) fn complete(app: &Application<'_>, started: &Started, draft: &mut Draft) {
    let (tree, code) = (app.tree, app.handler.path.as_str());
    if let Some(image) = &app.launch.image {
        take_build_options(app, image, draft);
    }
    if app.adapter == Adapter::Go {
        add_named(
            &mut draft.files,
            &draft.image,
            go::read_at_run_time(tree, code),
        );
    }
    let Build::Adapter { port, protocol, .. } = app.handler.build else {
        return;
    };
    let exposed = Vec::from_iter(
        app.launch
            .image
            .iter()
            .flat_map(|image| image.file.ports.clone()),
    );
    let argued = started
        .servers
        .first()
        .and_then(Step::port)
        .filter(|port| exposed.is_empty() || exposed.contains(port));
    let chosen = argued.or_else(|| choose_port(app, port, &exposed, draft));
    let problem = match (chosen, protocol) {
        (None, None) => Some(
            "found no server, so it is kept running as a worker; replace `worker` with `port` if it listens, or remove it to run it once".to_owned(),
        ),
        (None, Some(_)) => Some(format!(
            "found no port; unless it listens on $PORT or {DEFAULT_PORT}, change `port`"
        )),
        (Some(_), None) => {
            Some("found no HTTP or gRPC server; if it is one, change `protocol`".to_owned())
        }
        (Some(_), Some(_)) => None,
    };
    draft
        .warnings
        .extend(problem.map(|text| format!("{code}: {text}")));
    let Some(chosen) = chosen.or(protocol.map(|_| DEFAULT_PORT)) else {
        draft.is_worker = true;
        return;
    };
    (draft.port, draft.protocol) = (Some(chosen), protocol.or(Some(Protocol::Tcp)));
    let all = BTreeSet::from_iter(exposed.into_iter().chain(port.filter(|_| argued.is_none())));
    for other in all.iter().filter(|other| **other != chosen) {
        draft.warn(format!(
            "port {other}: only {chosen} is exposed; change `port`, or add a Service for it"
        ));
    }
}

/// `ENV PORT` overrides a default of the code, but not a fixed address.
fn choose_port(
    app: &Application<'_>,
    of_code: Option<u16>,
    exposed: &[u16],
    draft: &mut Draft,
) -> Option<u16> {
    let variable = draft.image.env.get("PORT");
    let variable = variable.and_then(|text| text.rsplit(':').next()?.parse::<u16>().ok());
    let Some(variable) = variable.filter(|port| *port != 0) else {
        let confirmed = of_code.filter(|port| exposed.contains(port));
        return confirmed.or(exposed.first().copied()).or(of_code);
    };
    let (sources, code) = (app.sources(), &app.handler.path);
    let lines = || {
        sources
            .iter()
            .flat_map(|(_, text)| text.lines())
            .filter(|line| !is_comment(line))
    };
    let mut words = lines().flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let is_read = words.any(|word| word == "PORT");
    let is_fixed = |port: &u16| {
        exposed.contains(port) && !exposed.contains(&variable)
            || lines().any(|line| listens_on(line, *port))
    };
    let fixed = of_code.filter(|port| *port != variable && !is_read && is_fixed(port));
    draft.warnings.extend(fixed.map(|port| {
            format!("{code}: it listens on {port}, and no use of PORT was found; if it reads that, change `port` to {variable}")
        }));
    fixed.or(Some(variable))
}

fn take_build_options(app: &Application<'_>, image: &Image, draft: &mut Draft) {
    let own_path = draft.image.program_path();
    let own_name = own_path.as_deref().map(file_name);
    let mut programs = image.details.programs.clone();
    for program in &mut programs {
        program
            .path
            .take_if(|path| Some(file_name(path)) == own_name);
    }
    let build = go::BuildSettings::of(parent(&app.handler.path), &programs);
    let mut warnings = Vec::new();
    if let Some(build) = build.filter(|_| app.adapter == Adapter::Go) {
        (draft.flags, draft.programs, warnings) = (build.flags, build.programs, build.warnings);
    } else {
        let lost = programs
            .iter()
            .filter_map(|one| Some((one.line, one.path.as_ref()?)));
        warnings
            .extend(lost.map(|(line, path)| (line, format!("the program {path:?} is left out"))));
        let is_option = |word: &&String| word.starts_with("-tags") || word.ends_with("-X");
        for word in image.file.run_words.iter().filter(is_option) {
            draft.warn(format!(
                "{}: the build does not get its option {word:?}",
                image.path
            ));
        }
    }
    for (line, text) in warnings {
        draft.warn(format!("{}: {text}", image.place(line)));
    }
}

/// Whether a line of code passes this port to a listener as a literal.
fn listens_on(line: &str, port: u16) -> bool {
    let line = line.replace(char::is_whitespace, "");
    LISTENS.iter().any(|call| line.contains(call))
        && (line.contains(&format!(":{port}\"")) || line.contains(&format!(",{port})")))
}

/// Adds what the code opens by a relative path, unless the Dockerfile provides for it.
fn add_named(files: &mut BTreeMap<String, String>, config: &ImageConfig, sources: Vec<String>) {
    for source in sources {
        let path = format!(
            "/{}",
            join(config.working_dir.as_deref().unwrap_or_default(), &source)
        );
        if !files
            .keys()
            .any(|other| is_within(&path, other) || is_within(other, &path))
        {
            files.insert(path, source);
        }
    }
}
