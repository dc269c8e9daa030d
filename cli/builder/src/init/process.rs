//! The settings of a Python or Node.js server, from the commands that start it.

use euston_project::Adapter;

use super::application::{Application, Started};
use super::draft::Draft;
use crate::handler::Build;
use crate::launch::{DEFAULT_PORT, Server, Step};
use crate::typescript::detect::started;
use crate::{credentials, python, typescript};

/// The limit of `sandbox.workers`.
const SANDBOXES_MAX: u32 = 32;
/// The limit of `sandbox.threads`.
const THREADS_MAX: u32 = 256;
/// For a WSGI application without a start command.
const THREADS_USUAL: u32 = 4;

pub(super) fn take_over(app: &Application<'_>, draft: &mut Draft) -> Started {
    let (tree, launch) = (app.tree, &app.launch);
    let find = |steps: &[Step]| match app.adapter {
        Adapter::Python => python::start::server(tree, steps),
        _ => typescript::start::server(tree, steps)
            .filter(|server| !typescript::start::is_other_task(tree, server, app.handler)),
    };
    let mut port_in_code = None;
    if let (Adapter::Python, Build::Adapter { port, protocol, .. }) =
        (app.adapter, &app.handler.build)
    {
        (port_in_code, draft.protocol) = (*port, *protocol);
    }
    let package = started(tree, app.handler).map(|(_, start)| start);
    let mut starts = Vec::from_iter(launch.starts());
    if let Some(start) = &package {
        draft.args.clone_from(&start.args);
        let is_started = starts.iter().any(|steps| find(steps).is_some());
        starts.extend((!is_started && find(&start.steps).is_some()).then_some(&start.steps[..]));
    }
    let (mut result, mut first) = (Started::default(), None::<Server>);
    for steps in starts {
        let mut steps = steps.to_vec();
        if let Some(server) = find(&steps) {
            let step = steps.remove(server.index);
            // The last command keeps the container running.
            let is_worker = |last: &&mut Step| step.is_background && last.is_named_worker();
            if let Some(last) = steps[server.index..].last_mut().filter(is_worker) {
                last.is_background = true;
            }
            take_server(app, &step, &server, first.as_ref(), draft);
            first.get_or_insert(server);
            result.servers.push(step);
        } else if let Some(step) = steps.pop() {
            let line = credentials::line(&step.words);
            draft.warn(format!("{}: `{line}` is not a known server, and does not run; check `entry`, [release] and [[workers]]", step.place));
            if step.is_named_worker() && !step.variables.is_empty() {
                draft.warn(format!(
                    "{}: [env] has the variables of this command; check that they suit the server",
                    step.place
                ));
            }
            result.servers.push(step);
        }
        // A development server is the other branch of a condition.
        steps.retain(|step| !(step.is_conditional && python::start::is_server(step)));
        result.others.extend(steps);
    }
    let variable = |name| {
        let mut sets = result
            .servers
            .iter()
            .map(|step| &*step.variables)
            .chain([&launch.variables]);
        sets.find_map(|set| set.get(name)?.value.as_ref()?.parse::<u16>().ok())
            .filter(|number| *number != 0)
    };
    let exposed = Vec::from_iter(
        launch
            .image
            .iter()
            .flat_map(|image| image.file.ports.clone()),
    );
    draft.port = draft.port.or(variable("PORT")).or(exposed.first().copied());
    draft.port = draft.port.or(port_in_code);
    if draft.protocol.is_some() && draft.port.is_none() {
        draft.port = Some(DEFAULT_PORT);
        draft.warn(format!(
            "{}: the server's port is not known; unless it reads the variable PORT, correct `port`",
            app.handler.path
        ));
    }
    for other in exposed
        .iter()
        .filter(|port| Some(**port) != draft.port)
        .collect::<Vec<_>>()
    {
        draft.warn(format!(
            "port {other}: a process has one server, so it is not exposed"
        ));
    }
    let count = draft
        .sandboxes
        .or(variable("WEB_CONCURRENCY").map(u32::from));
    draft.sandboxes = count
        .filter(|count| *count > 1 && !draft.needs_handler_mode)
        .map(|count| count.min(SANDBOXES_MAX));
    if let Some(count) = count.filter(|count| *count > SANDBOXES_MAX) {
        draft.warn(format!(
            "{count} workers: a pod has at most {SANDBOXES_MAX}; set `replicas` under [scaling]"
        ));
    }
    take_threads(app, draft);
    if draft.protocol.is_some() {
        (draft.sandboxes, draft.threads) = (None, None);
    }
    result
}

fn take_threads(app: &Application<'_>, draft: &mut Draft) {
    let is_unset =
        app.launch.starts().next().is_none() && python::detect::is_wsgi(app.tree, app.handler);
    let count = draft.threads.take().or(is_unset.then_some(THREADS_USUAL));
    match count.filter(|count| *count > 1 && !draft.needs_handler_mode) {
        Some(count) if count > THREADS_MAX => {
            draft.warn(format!("{count} threads: a process has at most {THREADS_MAX}; raise `workers` under [sandbox]"));
            draft.threads = Some(THREADS_MAX);
        }
        count => draft.threads = count,
    }
}

/// `first` is the server of the Procfile, if this one is the Dockerfile's.
fn take_server(
    app: &Application<'_>,
    step: &Step,
    server: &Server,
    first: Option<&Server>,
    draft: &mut Draft,
) {
    let place = &step.place;
    server
        .warnings
        .iter()
        .for_each(|text| draft.warn(text.clone()));
    let args = match draft.protocol {
        Some(_) => &server.script,
        None => &server.args,
    };
    if draft.protocol.is_none() && !server.script.is_empty() {
        draft.warn(format!(
            "{place}: the entry is imported, so code under `__main__` does not run; if it does more than start the server, set `args = {}`",
            credentials::list(&server.script)
        ));
    }
    draft.sandboxes = draft.sandboxes.or(server.workers);
    if step.copies != Some(1) {
        draft.warn(format!("{place}: it starts the server several times; check `workers` under [sandbox], and `port`"));
    }
    draft.threads = draft.threads.or(server.threads);
    // A port that only stands for `$PORT` is the platform's choice.
    let file = app.tree.text(place.split(':').next().unwrap_or_default());
    let is_fixed = |port: &u16| {
        *port != DEFAULT_PORT
            || file.contains(&port.to_string())
            || server.args.concat().contains(&port.to_string())
    };
    draft.port = draft.port.or(server.port.filter(is_fixed));
    for (name, value) in &server.variables {
        super::variables::set(app, place, name, Some(value), draft);
    }
    match first {
        Some(first)
            if (first.targets.first(), &first.args) != (server.targets.first(), &server.args) =>
        {
            let line = credentials::line(&step.words);
            draft.warn(format!("{place}: `{line}` does not run, because the Procfile has another start command; check `entry` and `args`"));
        }
        Some(_) => {}
        None if args.is_empty() => {}
        None if draft.needs_handler_mode
            || step.needs_shell
            || credentials::hidden(args) != *args =>
        {
            let list = credentials::list(args);
            draft.warn(format!("{place}: the server's arguments are left out; without credentials and variables, and in process mode, set `args = {list}`"));
        }
        None => draft.args.clone_from(args),
    }
}
