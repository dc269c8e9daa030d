//! The language adapters, as a project gets and runs them. See README.md.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use euston_project::{Adapter, Settings};
use tokio::process::Command;

use crate::language::EmbeddedAdapter;
use crate::languages;

/// In a project: its adapter, and what that builds.
pub(crate) const DIRECTORY: &str = ".euston";

const PACKAGES: &str = "EUSTON_PACKAGES";

/// A variable without a value is not inherited from the user's shell either.
pub(crate) type Environment = Vec<(&'static str, Option<String>)>;

/// What an adapter's build writes.
pub struct Output {
    /// The component.
    pub wasm: PathBuf,
    /// The guest's `/`.
    pub files: PathBuf,
    /// Each directory in it is mounted read-only below `/`.
    pub shared: PathBuf,
    /// Where the CLI keeps the compressed form of those directories.
    pub layers: PathBuf,
    /// Has each of `build.programs` under its path in the image.
    programs: PathBuf,
}

impl Output {
    /// `project` is its directory.
    pub fn of(project: &Path) -> Self {
        let build = project.join(DIRECTORY).join("build");
        Self {
            wasm: build.join("app.wasm"),
            files: build.join("files"),
            shared: build.join("shared"),
            layers: build.with_file_name("layers"),
            programs: build.join("programs"),
        }
    }

    /// The further program that has this absolute path in the image.
    pub fn program(&self, path: &str) -> PathBuf {
        self.programs.join(path.trim_start_matches('/'))
    }
}

fn embedded(adapter: Adapter) -> anyhow::Result<&'static EmbeddedAdapter> {
    let found = languages::named(adapter.name()).and_then(|one| one.adapter.as_ref());
    found.with_context(|| format!("the adapter {} has no build", adapter.name()))
}

/// The project's directory for the build, which Git ignores.
///
/// # Errors
/// If it is a link, or cannot be created.
pub(crate) fn directory(project: &Path) -> anyhow::Result<PathBuf> {
    let root = project.join(DIRECTORY);
    ensure!(!root.is_symlink(), "{} must not be a link", root.display());
    if !root.exists() {
        let created =
            fs::create_dir(&root).and_then(|()| fs::write(root.join(".gitignore"), "*\n"));
        created.with_context(|| format!("cannot create {}", root.display()))?;
    }
    Ok(root)
}

/// Writes this binary's version of the adapter into a project, unless it is there.
///
/// # Errors
/// If a file cannot be written.
pub(crate) fn install(project: &Path, adapter: Adapter) -> anyhow::Result<()> {
    let root = directory(project)?;
    let own = embedded(adapter)?.files.iter();
    let own = own.map(|(path, content)| (Path::new(adapter.name()).join(path), *content));
    let files = own.chain([(".gitignore".into(), &b"*\n"[..])]);
    let is_current = |(path, content)| fs::read(root.join(path)).is_ok_and(|old| old == content);
    if files.clone().all(is_current) {
        return Ok(());
    }
    let write = || {
        // Neither the files of another version nor links may remain.
        let old = [
            fs::remove_dir_all(root.join(adapter.name())),
            fs::remove_file(root.join(".gitignore")),
        ];
        let mut errors = old.into_iter().filter_map(Result::err);
        if let Some(error) = errors.find(|error| error.kind() != ErrorKind::NotFound) {
            return Err(error);
        }
        for (path, content) in files {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap_or(&root))?;
            fs::write(path, content)?;
        }
        Ok(())
    };
    write().with_context(|| format!("cannot write the adapter to {}", root.display()))
}

/// The settings that an adapter gets. `variables` are the names that the deployment sets.
pub(crate) fn environment(file: &Settings, variables: &[String]) -> Environment {
    let packages = serde_json::json!({
        "install": if file.packages.installs_project { "project" } else { "dependencies" },
        "omit": file.packages.omit,
        "override": file.packages.overrides,
        "compile": file.packages.compile,
        "extras": file.packages.extras,
        "scripts": file.packages.scripts,
    });
    [
        ("EUSTON_VARIABLES", Some(variables.join(","))),
        (
            "EUSTON_MODE",
            file.mode().map(|mode| mode.name().to_owned()),
        ),
        ("EUSTON_WORKER", file.worker.then(|| "1".to_owned())),
        (
            "EUSTON_THREADS",
            file.sandbox.threads.map(|count| count.to_string()),
        ),
        (
            "EUSTON_COMMANDS",
            Some(serde_json::json!(file.command_lines()).to_string()),
        ),
        (PACKAGES, Some(packages.to_string())),
        (
            "EUSTON_BUILD_FLAGS",
            (!file.build_flags.is_empty()).then(|| serde_json::json!(file.build_flags).to_string()),
        ),
    ]
    .into()
}

/// The part that a project's own command gets, for the adapter's scripts.
pub(crate) fn of_scripts(environment: &Environment) -> impl Iterator<Item = (&str, &str)> {
    let packages = environment.iter().filter(|(name, _)| *name == PACKAGES);
    packages.filter_map(|(name, value)| Some((*name, value.as_deref()?)))
}

/// The commands that build `entry`, in the project's directory. With `path`, it is the further program at that path in the image.
///
/// # Errors
/// If there is no directory for the toolchains.
pub(crate) fn commands(
    adapter: Adapter,
    (entry, path): (&str, Option<&str>),
    environment: &Environment,
) -> anyhow::Result<Vec<Command>> {
    let cache = crate::cache::directory();
    let cache = cache.context("the build needs a cache; set HOME or EUSTON_CACHE")?;
    let lines = embedded(adapter)?.commands.iter();
    let mut commands = Vec::new();
    for (program, args) in lines.filter_map(|words| words.split_first()) {
        let mut command = Command::new(program);
        for arg in args {
            if let Some(path) = path.filter(|_| *arg == "--") {
                command
                    .arg("-o")
                    .arg(Output::of(Path::new("")).program(path));
            }
            command.arg(arg);
        }
        command.env("EUSTON_CACHE", &cache);
        for (name, value) in environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        commands.push(command);
    }
    if let Some(last) = commands.last_mut() {
        last.arg(entry);
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_adapter_gets_the_mode_and_the_command_lines() {
        for (keys, expected) in [
            ("", "A,B handler - - [] -"),
            ("edition = 2\nsandbox.threads = 8", "A,B process - 8 [] -"),
            (
                "edition = 2\nworker = true\nargs = ['a b']",
                r#"A,B process 1 - [["a b"]] -"#,
            ),
        ] {
            let text = format!("build = {{ adapter = 'python', entry = 'a' }}\n{keys}");
            let all = environment(&Settings::parse(&text).unwrap(), &["A".into(), "B".into()]);
            let others = all.iter().filter(|(name, _)| *name != "EUSTON_PACKAGES");
            let values = others.map(|(_, value)| value.as_deref().unwrap_or("-"));
            assert_eq!(Vec::from_iter(values).join(" "), expected);
        }
    }

    #[test]
    fn another_version_is_replaced_and_the_same_one_is_left_alone() {
        let project = tempfile::tempdir().unwrap();
        let root = project.path().join(DIRECTORY);
        let (script, extra) = (root.join("python/build.py"), root.join("python/old.py"));
        install(project.path(), Adapter::Python).unwrap();
        let current = fs::read(&script).unwrap();
        assert!(!root.join("typescript").exists() && !root.join("python/tests").exists());
        fs::write(&extra, "").unwrap();
        install(project.path(), Adapter::Python).unwrap();
        assert!(extra.exists());
        fs::write(&script, "old").unwrap();
        install(project.path(), Adapter::Python).unwrap();
        assert!(fs::read(&script).unwrap() == current && !extra.exists());
    }
}
