//! The commands that the Python adapter runs beside the server, and the one that migrates a project's database.

use std::collections::BTreeSet;

use super::start::{is_server, program};
use crate::launch::{Migration, Step};
use crate::tree::{Tree, extension, file_name, is_within, join, parent};

/// Commands of packages that a project may have without listing them.
const PROGRAMS: &[&str] = &[
    "alembic",
    "flask",
    "django-admin",
    "aerich",
    "yoyo",
    "celery",
    "rq",
];
const LISTS: &[&str] = &["pyproject.toml", "Pipfile", "uv.lock", "poetry.lock"];

/// The words of a step's Python program, or why there are none.
pub(super) fn program_words(tree: &Tree, step: &Step) -> Result<Vec<String>, &'static str> {
    let (name, mut words) = (step.program(), step.local_words(tree));
    if extension(name) != "py" {
        if !(name.starts_with("python")
            || PROGRAMS.contains(&name)
            || own_module(tree, name).is_some()
            || is_listed(tree, name))
        {
            return Err("it is no Python program");
        }
        words[0] = name.to_owned();
    }
    // A pod has the project's commands only by name.
    let script = words.get(1).filter(|path| path.contains("bin/"));
    if let Some(own) = script.map(|path| file_name(path).to_owned())
        && name.starts_with("python")
        && own_module(tree, &own).is_some()
    {
        words.splice(..2, [own]);
    }
    Ok(words)
}

/// The words that run a step in a pod, or why there are none.
pub(crate) fn in_pod(tree: &Tree, step: &Step) -> Result<Vec<String>, &'static str> {
    if is_server(step) {
        return Err("a project has one server");
    }
    let mut words = program_words(tree, step)?;
    if step.directory().as_deref() != Some("") {
        // Django's script finds its project from any directory.
        let script = step
            .words
            .iter()
            .position(|word| file_name(word) == "manage.py");
        let path = script.and_then(|index| Some((index, step.path(&step.words[index])?)));
        let (index, path) = path
            .filter(|(_, path)| tree.has(path))
            .ok_or("it starts in another directory")?;
        words[index] = path;
    }
    // Their default workers fork.
    let has_option = |names| step.option(names).is_some();
    match program(step) {
        "celery" if step.has_word(&["worker"]) && !has_option(&["-P", "--pool"]) => {
            words.push("--pool=solo".to_owned())
        }
        "celery"
            if step
                .option(&["-P", "--pool"])
                .is_some_and(|pool| ["prefork", "processes"].contains(&pool)) =>
        {
            return Err("its pool forks; use `--pool=threads` or `--pool=solo`");
        }
        "rq" if step.has_word(&["worker"]) && !has_option(&["-w", "--worker-class"]) => {
            words.push("--worker-class=rq.worker.SimpleWorker".to_owned());
        }
        _ => {}
    }
    Ok(words)
}

/// The module of a command that the project itself installs.
pub(super) fn own_module(tree: &Tree, command: &str) -> Option<String> {
    let start = format!("{command} = \"");
    let mut lines = tree.text("pyproject.toml").lines();
    let (module, _) = lines.find_map(|line| line.strip_prefix(&start)?.split_once(':'))?;
    Some(module.to_owned())
}

/// Whether the build installs a package.
pub(crate) fn is_listed(tree: &Tree, package: &str) -> bool {
    let normal = |name: &str| name.to_lowercase().replace('_', "-");
    // Other lists are for development, unless this one includes them.
    let main = tree.text("requirements.txt");
    let is_list = |path: &str| {
        LISTS.contains(&path)
            || path == "requirements.txt"
            || extension(path) == "txt" && main.contains(path)
    };
    let lines = tree
        .0
        .iter()
        .filter(|(path, _)| is_list(path))
        .flat_map(|(_, text)| text.lines());
    let mut names = lines.filter_map(|line| {
        let line = line
            .trim_start()
            .trim_start_matches("name = ")
            .trim_start_matches(['"', '\'']);
        line.split(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c))
            .next()
    });
    let package = normal(package);
    names.any(|name| name.len() == package.len() && normal(name) == package)
}

/// The groups other than `dev` that a step installs with Poetry, without those that its `--with` adds.
pub(crate) fn poetry_groups(tree: &Tree, step: &Step) -> Vec<String> {
    if program(step) != "poetry"
        || !step.has_word(&["install", "sync"])
        || step.has_word(&["--only-root"])
    {
        return Vec::new();
    }
    let words = Vec::from_iter(step.words.iter().flat_map(|word| word.split('=')));
    let values = |option: &str| {
        let pairs = words.windows(2).filter(|pair| pair[0] == option);
        Vec::from_iter(pairs.flat_map(|pair| pair[1].split(',')))
    };
    let (only, without) = (values("--only"), values("--without"));
    let root = tree
        .text("pyproject.toml")
        .parse::<toml::Table>()
        .unwrap_or_default();
    let groups = root
        .get("tool")
        .and_then(|tool| tool.get("poetry")?.get("group"));
    let is_optional =
        |name: &str| groups.and_then(|all| all.get(name)?.get("optional")?.as_bool()) == Some(true);
    let tables = [groups, root.get("dependency-groups")]
        .into_iter()
        .filter_map(|one| one?.as_table());
    let mut names = BTreeSet::from_iter(tables.flat_map(|table| table.keys()).map(String::as_str));
    names.retain(|name| match only[..] {
        _ if ["dev", "main"].contains(name) || without.contains(name) => false,
        [] => !is_optional(name),
        _ => only.contains(name),
    });
    names.into_iter().map(str::to_owned).collect()
}

/// `code` is the file of the application.
pub(crate) fn migration(tree: &Tree, code: &str) -> Option<Migration> {
    let found = |place: &str, words: &[&str], obstacle| {
        let words = Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
        Some(Migration {
            place: place.to_owned(),
            words,
            obstacle,
        })
    };
    let mut scripts = tree.named(|name| name == "manage.py");
    scripts.retain(|(_, text)| text.contains("django"));
    scripts.sort_by_key(|(path, _)| !is_within(code, parent(path)));
    // Django's own applications have migrations too.
    let has_database = tree
        .sources(&["py"])
        .iter()
        .any(|(_, text)| text.contains("DATABASES"));
    if let Some((path, _)) = scripts.first().filter(|_| has_database) {
        return found(path, &["python", path, "migrate"], None);
    }
    let environments = tree.named(|name| name == "env.py");
    let (path, text) = environments
        .iter()
        .find(|(_, text)| text.contains("alembic"))?;
    if text.contains("current_app") {
        return match parent(path) {
            "migrations" => found(path, &["flask", "db", "upgrade"], None),
            directory => found(
                path,
                &["flask", "db", "upgrade", "--directory", directory],
                None,
            ),
        };
    }
    let mut settings = tree.named(|name| name == "alembic.ini");
    if tree.text("pyproject.toml").contains("[tool.alembic]") {
        settings.push(("alembic.ini", ""));
    }
    let (path, text) = settings.first()?;
    if parent(path).is_empty() {
        return found(path, &["alembic", "upgrade", "head"], None);
    }
    let location = text
        .lines()
        .find_map(|line| line.strip_prefix("script_location")?.split('=').nth(1));
    let is_found = location
        .is_some_and(|one| one.contains("%(here)s") || tree.has(&join(one.trim(), "env.py")));
    let obstacle = (!is_found).then_some(
        "its `script_location` needs another working directory; begin that with `%(here)s/`",
    );
    found(path, &["alembic", "-c", path, "upgrade", "head"], obstacle)
}
