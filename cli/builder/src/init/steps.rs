//! Names the `RUN` steps of a Dockerfile that the build does not replace.

use std::collections::BTreeSet;

use euston_project::Adapter;

use super::application::{Application, Started};
use super::draft::Draft;
use crate::credentials::line;
use crate::handler::{Build, shell_word};
use crate::launch::Step;
use crate::python;
use crate::tree::{is_within, join};

const SYSTEM_INSTALLERS: &[&str] = &[
    "apt-get",
    "apt",
    "apk",
    "yum",
    "dnf",
    "microdnf",
    "xx-apk",
    "xx-apt-get",
];
/// System packages for a build, for a shell, or with what the node provides. One that ends with `*` is a prefix.
const UNNEEDED_PACKAGES: &[&str] = &[
    "ca-certificates*",
    "tzdata",
    "tini",
    "dumb-init",
    "gosu",
    "su-exec",
    "bash",
    "curl",
    "wget",
    "git",
    "make",
    "cmake",
    "gcc",
    "g++",
    "clang",
    "lld",
    "musl*",
    "build-*",
    "linux-headers",
    "pkg-config",
    "pkgconf*",
    "python*",
    "py3-pip",
    "openssl",
    "lib*",
    "netcat*",
    "shadow",
    "gnupg*",
    "apt-*",
    "gcompat",
    ".*",
];
/// Programs that only prepare or shrink a Linux image.
const HOUSEKEEPING: &[&str] = &[
    "rm",
    "rmdir",
    "update-ca-certificates",
    "ldconfig",
    "locale-gen",
    "dpkg",
    "dpkg-reconfigure",
    "strip",
    "upx",
    "rustup",
    "corepack",
    "virtualenv",
    "xx-verify",
    "ldd",
    "file",
];
/// In an earlier stage of a compiled program, these arrange its cache and its output.
const FILE_TOOLS: &[&str] = &[
    "mkdir", "touch", "cp", "mv", "ln", "install", "echo", "printf",
];
/// The subcommands of a language's tools that its adapter replaces.
const GO: &[&str] = &[
    "build", "install", "mod", "get", "env", "version", "vet", "test", "work", "clean",
];
const CARGO: &[&str] = &[
    "build",
    "install",
    "chef",
    "fetch",
    "zigbuild",
    "init",
    "new",
    "clean",
    "test",
    "auditable",
];
const NPM: &[&str] = &[
    "",
    "ci",
    "install",
    "i",
    "prune",
    "cache",
    "config",
    "fetch",
    "deploy",
    "store",
    "global",
    "workspaces",
    "set",
];
const PIP: &[&str] = &[
    "install",
    "wheel",
    "config",
    "cache",
    "sync",
    "export",
    "lock",
    "venv",
    "pip",
    "build",
    "requirements",
];
const NODE_TOOLS: &[&str] = &[
    "add",
    "npm",
    "pnpm",
    "yarn",
    "corepack",
    "pm2",
    "nodemon",
    "forever",
    "typescript",
    "ts-node",
    "tsx",
];
/// Python's installers and servers.
const PYTHON_TOOLS: &[&str] = &["pip", "pip3", "poetry", "uv", "pipenv", "pdm", "pipx"];
const PYTHON_UNNEEDED: &[&str] = &[
    "setuptools",
    "wheel",
    "virtualenv",
    "gunicorn",
    "uvicorn",
    "uwsgi",
];
/// Options of those tools that add packages.
const SELECTORS: &[&str] = &[
    "--extra",
    "--extras",
    "-E",
    "--group",
    "--with",
    "--all-extras",
    "--all-groups",
];
/// Of a longer step, a warning shows only the start.
const SHOWN_CHARS_MAX: usize = 160;

pub(super) fn name_lost(app: &Application<'_>, draft: &mut Draft) {
    let (mut lost, mut packages) = (Vec::<(&str, Vec<String>)>::new(), Vec::new());
    for (step, is_final) in &app.launch.build {
        let name = step.program();
        if SYSTEM_INSTALLERS.contains(&name) {
            packages.extend(
                system_packages(step)
                    .filter(|_| *is_final)
                    .map(|name| (&step.place, name)),
            );
        } else if app.adapter == Adapter::Python && is_python_installer(step) {
            name_python_packages(app, step, draft);
        } else if name == "rm" && !app.adapter.builds_command() {
            name_removed(app, step, draft);
        } else if !is_replaced(app, step, *is_final) {
            match lost.last_mut().filter(|(place, _)| *place == step.place) {
                Some((_, commands)) => commands.push(line(&step.words)),
                None => lost.push((&step.place, vec![placed(step)])),
            }
        }
    }
    if let Some((place, _)) = packages.first() {
        let names = Vec::from_iter(packages.iter().map(|(_, name)| *name))
            .join(", ")
            .replace(char::is_control, " ");
        draft.warn(format!(
            "{place}: a sandbox has no system packages, so code that uses these fails: {names}"
        ));
    }
    let shown = |commands: &[String]| {
        let text = commands.join(" && ");
        match text.char_indices().nth(SHOWN_CHARS_MAX) {
            Some((end, _)) => format!("{} ...", &text[..end]),
            None => text,
        }
    };
    match (&lost[..], &app.launch.image) {
        ([], _) | (_, None) => {}
        ([(place, commands)], _) => draft.warn(format!(
            "{place}: `{}` does not run; if the service needs its result, add it to `command` under [build]",
            shown(commands)
        )),
        (_, Some(image)) => {
            let lines = lost.iter().map(|(place, commands)| {
                format!("\n  line {}: {}", place.rsplit(':').next().unwrap_or_default(), shown(commands))
            });
            let lines = String::from_iter(lines);
            draft.warn(format!("{}: these steps do not run; add those whose results the service needs to `command` under [build]{lines}", image.path));
        }
    }
}

/// An interpreter's adapter copies the whole project.
fn name_removed(app: &Application<'_>, step: &Step, draft: &mut Draft) {
    let paths = operands(step).filter_map(|word| match word.starts_with('/') {
        true => app.launch.moved_path(word),
        false => step.path(word),
    });
    let exists = |path: &String| {
        !path.is_empty() && (app.tree.has(path) || app.tree.below(path).next().is_some())
    };
    let paths = Vec::from_iter(paths.filter(exists)).join(", ");
    if !paths.is_empty() {
        draft.warn(format!(
            "{}: its image lacks {paths}, but a pod gets that unless the ignore file lists it",
            step.place
        ));
    }
}

/// A step as a line of `command`, which starts at the top of the project.
fn placed(step: &Step) -> String {
    match step.directory().as_deref() {
        None | Some("") => line(&step.words),
        Some(directory) => format!("cd {} && {}", shell_word(directory), line(&step.words)),
    }
}

fn operands(step: &Step) -> impl Iterator<Item = &str> {
    step.words
        .iter()
        .skip(1)
        .map(String::as_str)
        .filter(|word| !word.starts_with('-'))
}

fn system_packages(step: &Step) -> impl Iterator<Item = &str> {
    let names = operands(step)
        .skip_while(|word| !["install", "add"].contains(word))
        .skip(1);
    let names = names.filter_map(|word| word.split(['=', '~']).next());
    names.filter(|name| {
        let is_listed = |one: &&str| {
            one.strip_suffix('*')
                .map_or(one == name, |start| name.starts_with(start))
        };
        !name.ends_with("-dev")
            && !name.ends_with("-devel")
            && !UNNEEDED_PACKAGES.iter().any(is_listed)
    })
}

fn is_replaced(app: &Application<'_>, step: &Step, is_final: bool) -> bool {
    let (name, subcommand) = (step.program(), operands(step).next().unwrap_or_default());
    let is_compiled = app.adapter.builds_command();
    let is_python = app.adapter == Adapter::Python;
    match name {
        "go" | "xx-go" => app.adapter == Adapter::Go && GO.contains(&subcommand),
        "cargo" | "xx-cargo" => app.adapter == Adapter::Tokio && CARGO.contains(&subcommand),
        "npm" | "pnpm" | "yarn" | "bun" => is_replaced_in_node(app, step, is_final),

        // `name_directories` has those that matter.
        "mkdir" => true,
        _ if name.starts_with("python") && step.has_word(&["venv", "compileall", "ensurepip"]) => {
            true
        }
        _ => {
            HOUSEKEEPING.contains(&name)
                || is_compiled && !is_final && FILE_TOOLS.contains(&name)
                || is_python && step.has_word(&["collectstatic"])
                || step.words.iter().any(|word| {
                    word.starts_with("/etc/apt")
                        || word.starts_with("/etc/apk")
                        || word == "/etc/passwd"
                        || word == "/etc/group"
                })
        }
    }
}

fn is_replaced_in_node(app: &Application<'_>, step: &Step, is_final: bool) -> bool {
    let words = Vec::from_iter(operands(step).filter(|word| *word != "run"));
    let (subcommand, directory) = (
        words.first().copied().unwrap_or_default(),
        step.directory().unwrap_or_default(),
    );
    let (is_built, is_own) = match &app.handler.build {
        Build::Adapter {
            adapter: Adapter::Typescript,
            entry,
            before,
            ..
        } => {
            let is_own = is_within(entry, &directory);
            (is_own && before.is_some(), is_own)
        }
        _ => (false, false),
    };
    let site_command = app.site.and_then(|site| site.command.as_deref());
    let builds_site = site_command.is_some_and(|command| match directory.as_str() {
        "" => !command.starts_with("(cd "),
        directory => command.contains(&format!("./{directory}")),
    });
    let is_global = step.has_word(&["-g", "--global", "global"]);
    match words[..] {
        // The image has such a program for the service, unless it installs or starts that.
        _ if is_global => {
            !is_final
                || words
                    .iter()
                    .skip(1)
                    .all(|word| NODE_TOOLS.contains(&word.split('@').next().unwrap_or_default()))
        }
        ["build"] => is_built || builds_site,
        // These are not in the lock file.
        ["install" | "i" | "add", _, ..]
            if !step.has_word(&[
                "--omit",
                "--only",
                "--filter",
                "--network-timeout",
                "--registry",
            ]) =>
        {
            false
        }
        _ => NPM.contains(&subcommand) && (is_own || builds_site),
    }
}

/// Names the directories that the image or its start creates, unless the project, a volume or every container has them.
pub(super) fn name_directories(app: &Application<'_>, started: &Started, draft: &mut Draft) {
    let (launch, image) = (&app.launch, app.launch.image.as_ref());
    let working_dir = image
        .and_then(|image| image.file.config.working_dir.as_deref())
        .unwrap_or("/");
    let exists = |path: &str| {
        let copies = image
            .iter()
            .flat_map(|image| &image.file.files)
            .map(|one| &one.destination);
        let volumes = image
            .iter()
            .flat_map(|image| &image.details.volumes)
            .map(|(_, path)| path);
        let inner = launch
            .moved_path(path)
            .filter(|_| !app.adapter.builds_command());
        is_within(working_dir, path)
            || path == "/tmp"
            || copies.chain(volumes).any(|own| is_within(own, path))
            || inner.is_some_and(|inner| app.tree.below(&inner).next().is_some())
    };
    // The steps of a build have no paths in the image.
    let built = launch
        .build
        .iter()
        .filter(|(_, is_final)| *is_final)
        .map(|(step, _)| (step, Some(working_dir)));
    let others = started
        .others
        .iter()
        .chain(launch.workers.iter().flat_map(|(_, steps)| steps));
    let (mut place, mut paths) = (None, BTreeSet::new());
    for (step, directory) in built
        .chain(others.map(|step| (step, None)))
        .filter(|(step, _)| step.program() == "mkdir")
    {
        for word in operands(step).filter(|word| word.parse::<u16>().is_err()) {
            let path = match directory.filter(|_| !word.starts_with('/')) {
                _ if word.starts_with('$') => Some(word.to_owned()),
                Some(directory) => Some(format!("/{}", join(directory, word))),
                None => step.image_path(word),
            };
            let path = path.unwrap_or_else(|| word.to_owned());
            if !exists(&path) {
                place.get_or_insert(&step.place);
                paths.insert(app.pod_path(&path).replace(char::is_control, " "));
            }
        }
    }
    if let Some(place) = place {
        let paths = Vec::from_iter(paths).join(", ");
        draft.warn(format!("{place}: no `mkdir` runs, so a pod lacks {paths}. Create such a directory in the code, or mount it under [volumes] if its files must last"));
    }
}

fn is_python_installer(step: &Step) -> bool {
    let is_module = step.program().starts_with("python")
        && step
            .option(&["-m"])
            .is_some_and(|name| PYTHON_TOOLS.contains(&name));
    is_module
        || PYTHON_TOOLS.contains(&step.program())
            && operands(step)
                .next()
                .is_some_and(|word| PIP.contains(&word))
}

/// The build installs the packages of the project's lock or list, and no others.
fn name_python_packages(app: &Application<'_>, step: &Step, draft: &mut Draft) {
    let (tree, mut missing) = (app.tree, Vec::new());
    let installs =
        step.has_word(&["install", "wheel"]) && step.words.iter().any(|word| word.contains("pip"));
    let arguments = step
        .words
        .iter()
        .skip_while(|word| !["install", "wheel"].contains(&word.as_str()));
    for (previous, word) in arguments
        .clone()
        .zip(arguments.skip(1))
        .filter(|_| installs)
    {
        let name = word
            .split(['=', '<', '>', '~', '['])
            .next()
            .unwrap_or_default();
        let has_value = [
            "-c",
            "-w",
            "-i",
            "-f",
            "-t",
            "--wheel-dir",
            "--index-url",
            "--extra-index-url",
            "--find-links",
            "--prefix",
            "--target",
            "--timeout",
            "--no-binary",
        ]
        .contains(&previous.as_str());
        if ["-r", "--requirement"].contains(&previous.as_str()) {
            let own = step.path(word).filter(|path| tree.has(path)).or_else(|| {
                let copies = app.launch.image.iter().flat_map(|image| &image.file.files);
                copies
                    .filter(|one| one.destination.ends_with(word.as_str()))
                    .map(|one| one.source.clone())
                    .next()
            });
            let is_read = |path: &String| {
                path == "requirements.txt" || tree.text("requirements.txt").contains(path.as_str())
            };
            // A list that depends on a variable may be any file.
            let own = own.or_else(|| word.contains('$').then(|| word.clone()));
            missing.extend(
                own.filter(|path| !is_read(path))
                    .map(|path| format!("-r {path}")),
            );
        } else if word.starts_with(".[")
            || !word.starts_with(['-', '.', '/', '$'])
                && !word.contains(['/', '*'])
                && !has_value
                && !PYTHON_TOOLS.contains(&name)
                && !PYTHON_UNNEEDED.contains(&&*name.to_lowercase())
                && !python::commands::is_listed(tree, name)
        {
            missing.push(word.clone());
        }
    }
    for (index, word) in step.words.iter().enumerate() {
        if SELECTORS.contains(&word.split('=').next().unwrap_or_default()) {
            let value = step
                .words
                .get(index + 1)
                .filter(|_| !word.contains('=') && !word.starts_with("--all"));
            missing.push(
                Vec::from_iter([word].into_iter().chain(value).map(String::as_str)).join(" "),
            );
        }
    }
    missing.extend(
        python::commands::poetry_groups(tree, step)
            .iter()
            .map(|name| format!("the group {name}")),
    );
    let declared = python::extras::declared(tree);
    missing.retain(|selector| {
        let selected = python::extras::selected(&declared, selector);
        draft.extras.extend(selected.iter().flatten().cloned());
        selected.is_none()
    });
    if !missing.is_empty() {
        let list =
            if tree.has("requirements.txt") && !tree.has("uv.lock") && !tree.has("poetry.lock")
                || !tree.has("pyproject.toml")
            {
                "requirements.txt"
            } else {
                "the dependencies in pyproject.toml"
            };
        let missing =
            Vec::from_iter(missing.iter().map(|one| one.replace(char::is_control, " "))).join(", ");
        draft.warn(format!(
            "{}: the build does not install {missing}; add what the service needs to {list}",
            step.place
        ));
    }
}
