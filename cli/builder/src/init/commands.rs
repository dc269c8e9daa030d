//! Chooses the release command and the workers, and names the commands of a start that do not run.

use euston_project::{Adapter, values};

use super::application::{Application, Started};
use super::draft::Draft;
use super::variables;
use crate::credentials::{hidden, line, list};
use crate::handler::Build;
use crate::launch::{Migration, Step, is_worker_name};
use crate::tree::{file_name, join};
use crate::{python, typescript};

const NO_HANDLER: &str = "a handler has no other commands";
/// The limit of `[[workers]]`.
const WORKERS_MAX: usize = 32;

pub(super) fn take_over(app: &Application<'_>, started: &Started, draft: &mut Draft) {
    // The adapter serves Django's static files from where they are.
    let is_needed = |step: &&Step| !step.has_word(&["collectstatic"]);
    let declared = app.launch.release.iter().filter(is_needed);
    let steps = Vec::from_iter(
        declared
            .clone()
            .chain(started.others.iter().filter(is_needed)),
    );
    // There is one release command. Of the commands before the server only a migration qualifies, since others may write local files.
    let mut migrations = Vec::from_iter(steps.iter().copied().filter(|step| step.migrates()));
    migrations.sort_by_key(|step| step.is_conditional);
    let usable = |step: &Step| {
        Some((
            in_pod(app, step, draft).ok()?,
            step.is_conditional.then(|| step.place.clone()),
        ))
    };
    let chosen = migrations
        .iter()
        .copied()
        .chain(declared.filter(|step| step.suits_release()))
        .find_map(usable);
    if let Some((words, condition)) = chosen {
        draft.warnings.extend(condition.map(|place| format!("{place}: `{}` has a condition, but runs before every release; remove [release] if it must not", line(&words))));
        draft.release = Some(words);
    }
    let has_migration = !migrations.is_empty() || add_usual_migration(app, draft);
    for (name, steps) in &app.launch.workers {
        add_worker(app, name, steps, draft);
    }
    for step in steps {
        match step.is_background && !step.is_conditional && in_pod(app, step, draft).is_ok() {
            true => add_worker(
                app,
                &background_name(step),
                std::slice::from_ref(step),
                draft,
            ),
            false => name_unless_taken(app, step, draft),
        }
    }
    if app.adapter == Adapter::Python {
        name_flask_application(app, draft);
    }
    if app.adapter == Adapter::Typescript {
        name_package_scripts(app, started, has_migration, draft);
    }
}

/// Its last word before the options, such as `worker` in `celery worker -l info`.
fn background_name(step: &Step) -> String {
    let options = step.words.iter().position(|word| word.starts_with('-'));
    let last = step.words[..options.unwrap_or(step.words.len())].last();
    let usual = step
        .words
        .iter()
        .find(|word| ["worker", "beat"].contains(&word.as_str()));
    let word = usual.or(last).map_or("", |word| file_name(word));
    word.split('.').next().unwrap_or_default().to_owned()
}

/// Returns whether the project has a known tool.
fn add_usual_migration(app: &Application<'_>, draft: &mut Draft) -> bool {
    let (tree, code) = (app.tree, &app.handler.path);
    let migration = match app.adapter {
        Adapter::Python => python::commands::migration(tree, code),
        Adapter::Typescript => typescript::commands::migration(tree, &app.launch, code),
        _ => None,
    };
    let Some(Migration {
        place,
        words,
        obstacle,
    }) = migration
    else {
        return false;
    };
    let taken = draft.release.is_some().then_some(
        "there is one release command; run it with `euston app run`, or call both from one script",
    );
    let secret = (hidden(&words) != words).then_some("it has a credential");
    match obstacle
        .or(secret)
        .or(draft.needs_handler_mode.then_some(NO_HANDLER))
        .or(taken)
    {
        Some(reason) => draft.warn(format!(
            "{place}: the migration `{}` does not run, because {reason}",
            line(&words)
        )),
        None => draft.release = Some(words),
    }
    true
}

/// Names the scripts for migrations and workers that nothing starts, since a platform's settings may have done that.
fn name_package_scripts(
    app: &Application<'_>,
    started: &Started,
    has_migration: bool,
    draft: &mut Draft,
) {
    let (tree, launch) = (app.tree, &app.launch);
    let workers = launch.workers.iter().flat_map(|(_, steps)| steps);
    let known = Vec::from_iter(
        started
            .servers
            .iter()
            .chain(&started.others)
            .chain(&launch.release)
            .chain(workers),
    );
    for (directory, name) in typescript::commands::release_scripts(tree, &app.handler.path) {
        let is_worker = name.contains("worker");
        let is_migration = match has_migration {
            true => ["migrate", "db:migrate"].contains(&name.as_str()),
            false => name.contains("migrat"),
        };
        if !is_worker && !is_migration {
            continue;
        }
        let steps = launch.package_script(tree, directory, &name);
        let Some(last) = steps
            .last()
            .filter(|_| is_worker || steps.iter().all(Step::suits_release))
        else {
            continue;
        };
        let words = in_pod(app, last, draft);
        let is_known = known.iter().any(|step| step.words == last.words)
            || words.as_ref().is_ok_and(|words| {
                draft.runs(words)
                    || draft
                        .release
                        .as_ref()
                        .is_some_and(|own| own.starts_with(words))
            })
            || draft
                .warnings
                .iter()
                .any(|text| text.contains(&format!("`{}`", line(&last.words))));
        let table = if is_worker {
            "and a `name` under [[workers]]"
        } else {
            "under [release]"
        };
        let advice = match words {
            _ if is_known => continue,
            Ok(words) if steps.len() == 1 => format!(
                "; if the service needs it, add `command = {}` {table}",
                list(&words)
            ),
            Ok(_) => format!("; if the service needs it, add a `command` {table}"),
            Err(reason) => format!(", because {reason}"),
        };
        draft.warn(format!(
            "{}: its `{name}` script does not run{advice}",
            join(directory, "package.json")
        ));
    }
}

/// Flask's command finds only a few usual names by itself, and an image has no `.flaskenv`.
fn name_flask_application(app: &Application<'_>, draft: &mut Draft) {
    let mut commands = draft.release.iter().chain(draft.workers.values());
    if let Build::Adapter { entry, .. } = &app.handler.build
        && commands.any(|words| words.iter().take(3).any(|word| word == "flask"))
    {
        draft
            .env
            .entry("FLASK_APP".to_owned())
            .or_insert_with(|| entry.clone());
    }
}

/// The words that run a step in a pod, or why there are none.
fn in_pod(app: &Application<'_>, step: &Step, draft: &Draft) -> Result<Vec<String>, String> {
    if draft.needs_handler_mode {
        return Err(NO_HANDLER.to_owned());
    }
    let words = match app.adapter {
        Adapter::Python => python::commands::in_pod(app.tree, step)?,
        Adapter::Typescript => typescript::commands::in_pod(app.tree, step)?,
        _ => super::service::in_pod(app, step, draft)?,
    };
    if step.needs_shell {
        return Err("it needs a shell".to_owned());
    }
    let (mut assignments, mut own) = (Vec::new(), Vec::new());
    for (name, variable) in step.variables.iter() {
        let value = variable.value.as_deref();
        let is_shared = app.launch.variables.get(name) == Some(variable)
            || value.is_some()
                && draft
                    .env
                    .get(name)
                    .or(draft.image.env.get(name))
                    .map(String::as_str)
                    == value
            || name == "PORT";
        // The server's own variables have been taken over or named.
        let is_servers = draft
            .server_variables
            .get(name)
            .is_some_and(|own| own == variable);
        match value.filter(|_| !app.adapter.builds_command()) {
            _ if is_shared || is_servers || variables::is_unneeded(name, value) => {}
            Some(value) => assignments.push(format!("{name}={value}")),
            None => own.push(name.as_str()),
        }
    }
    if !own.is_empty() {
        return Err(format!(
            "it has variables that [env] lacks: {}",
            own.join(", ").escape_debug()
        ));
    }
    let words = [assignments, words].concat();
    match hidden(&words) == words && words.first().is_some_and(|word| !word.is_empty()) {
        true => Ok(words),
        false => Err("it has a credential".to_owned()),
    }
}

fn add_worker(app: &Application<'_>, name: &str, steps: &[Step], draft: &mut Draft) {
    let Some((last, before)) = steps.split_last() else {
        return;
    };
    before
        .iter()
        .for_each(|step| name_unless_taken(app, step, draft));
    let (place, label) = (&last.place, name.to_lowercase().replace('_', "-"));
    let is_free = values::name(&label).is_ok()
        && values::name(&format!("{}-{label}", draft.name)).is_ok()
        && !draft.workers.contains_key(&label)
        && draft.workers.len() < WORKERS_MAX;
    // Platforms start such a process only on request, and a worker would repeat it for ever.
    let is_task = last.concerns_migrations()
        || last.reverts()
        || ["console", "shell", "seed", "test", "dev", "postdeploy"].contains(&&*label);
    let is_server = app.adapter == Adapter::Typescript
        && !is_worker_name(&label)
        && typescript::start::is_other_server(app.tree, last, app.handler);
    let words = in_pod(app, last, draft).and_then(|words| match (is_task, is_free) {
        _ if is_server => Err("a project has one server".to_owned()),
        (true, _) => Err("it seems to run only once; use `euston app run`".to_owned()),
        (_, false) => Err("a worker needs another name".to_owned()),
        _ => Ok(words),
    });
    match words {
        _ if in_pod(app, last, draft)
            .is_ok_and(|words| draft.workers.values().any(|own| *own == words)) => {}
        Ok(words) => {
            if let Some(count) = last
                .option(&["--concurrency", "--workers"])
                .or(last.option(&["-c"]).filter(|_| last.has_word(&["celery"])))
                .filter(|count| *count != "1" && !app.adapter.builds_command())
            {
                draft.warn(format!("{place}: a worker is one process; for {count:?} of them, set `replicas` under [[workers]]"));
            }
            match last.copies.filter(|count| i32::try_from(*count).is_ok()) {
                Some(1) => {}
                Some(count) => { draft.replicas.insert(label.clone(), count); }
                None => draft.warn(format!("{place}: the number of these processes is not known; set `replicas` of {label} under [[workers]]")),
            }
            if !is_worker_name(&label) && !last.is_named_worker() && !last.is_background {
                draft.warn(format!("{place}: the process {name} is under [[workers]], and must keep running; remove it if it is a command that ends"));
            }
            draft.workers.insert(label, words);
        }
        Err(reason) => draft.warn(format!(
            "{place}: the process {name}, `{}`, is not under [[workers]], because {reason}",
            line(&last.words)
        )),
    }
}

fn name_unless_taken(app: &Application<'_>, step: &Step, draft: &mut Draft) {
    let (place, shown) = (&step.place, line(&step.words));
    if step.program() == "mkdir" || step.has_word(&["collectstatic"]) {
        return;
    }
    let advice = match in_pod(app, step, draft) {
        _ if ["export", "declare", "typeset"].contains(&step.program()) => {
            "; set its variables under [env], or name their file in `env-files`".to_owned()
        }
        Ok(words) if draft.runs(&words) => return,
        Ok(words) if !step.is_background && !step.suits_release() => format!(
            "; when you need it, run `euston app run -- {}`",
            line(&words)
        ),
        Ok(words) if step.is_background || step.is_named_worker() => format!(
            "; to keep it running, add `command = {}` and a `name` under [[workers]]",
            list(&words)
        ),
        Ok(words) if draft.release.is_none() => format!(
            "; if each release needs it, add `command = {}` under [release]",
            list(&words)
        ),
        Ok(words) => format!(
            ", because there is one release command; run it with `euston app run -- {}`, and then `kubectl rollout restart`",
            line(&words)
        ),
        Err(reason) if step.migrates() => format!(
            ", because {reason}. Migrate the database before you deploy, or set `command` under [release]"
        ),
        Err(reason) => format!(", because {reason}"),
    };
    draft.warn(format!("{place}: `{shown}` does not run{advice}"));
}
