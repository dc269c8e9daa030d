//! The commands that the adapter for Node.js runs beside the server, and the one that migrates a project's database.

use super::detect::Package;
use super::start;
use crate::launch::{Launch, Migration, Step};
use crate::tree::{Tree, extension, join, parent};

struct Tool {
    package: &'static str,
    /// Its command line that applies the migrations.
    command: &'static [&'static str],
    /// The start of the name or path of a file that this command needs.
    files: &'static [&'static str],
    obstacle: Option<&'static str>,
}

const fn tool(
    package: &'static str,
    command: &'static [&'static str],
    files: &'static [&'static str],
) -> Tool {
    Tool {
        package,
        command,
        files,
        obstacle: None,
    }
}

const TOOLS: &[Tool] = &[
    tool("knex", &["knex", "migrate:latest"], &["knexfile."]),
    tool(
        "sequelize-cli",
        &["sequelize", "db:migrate"],
        &["config/config.json", ".sequelizerc"],
    ),
    tool("typeorm", &["typeorm", "migration:run"], &["ormconfig."]),
    tool(
        "@mikro-orm/cli",
        &["mikro-orm", "migration:up"],
        &["mikro-orm.config.", "src/mikro-orm.config."],
    ),
    tool(
        "node-pg-migrate",
        &["node-pg-migrate", "up"],
        &["migrations/"],
    ),
    Tool {
        obstacle: Some("drizzle-kit needs native code; call `migrate` of drizzle-orm in a script"),
        ..tool(
            "drizzle-kit",
            &["drizzle-kit", "migrate"],
            &["drizzle.config."],
        )
    },
    Tool {
        obstacle: Some("Prisma's schema engine is native code; run it on your machine"),
        ..tool(
            "prisma",
            &["prisma", "migrate", "deploy"],
            &["prisma/migrations/"],
        )
    },
];
const HIDDEN_SETTINGS: &str =
    "an image has no .sequelizerc; pass its paths with --config and --migrations-path";

/// The words of a step that runs one of [`TOOLS`], however it spells that.
fn tool_words(tree: &Tree, step: &Step) -> Option<(&'static Tool, Vec<String>)> {
    let words = step.local_words(tree);
    let is_runner = ["node", "ts-node", "tsx"].contains(&step.program());
    TOOLS.iter().find_map(|tool| {
        let name = tool.command[0];
        let in_package = |word: &String| {
            word.contains(&format!("node_modules/{}/", tool.package))
                || word.ends_with(&format!(".bin/{name}"))
        };
        let index = match is_runner {
            true => words.iter().position(in_package)?,
            // As in `sequelize-cli` and `typeorm-ts-node-commonjs`.
            false => (step.program().starts_with(name) || in_package(&words[0])).then_some(0)?,
        };
        Some((
            tool,
            [name.to_owned()]
                .into_iter()
                .chain(words[index + 1..].iter().cloned())
                .collect(),
        ))
    })
}

/// The words that run a step in a pod, or why there are none.
pub(crate) fn in_pod(tree: &Tree, step: &Step) -> Result<Vec<String>, &'static str> {
    let directory = step.directory().unwrap_or_default();
    let words = if let Some((tool, words)) = tool_words(tree, step) {
        tool.obstacle
            .or(sequelize_obstacle(tree, &directory, &words))
            .map_or(Ok(words), Err)?
    } else if let Some(mut script) = start::read(tree, step) {
        match script.args.is_empty() {
            true => ["node".to_owned()]
                .into_iter()
                .chain(script.targets.pop())
                .collect(),
            false => script.args,
        }
    } else {
        let packages = Package::all(tree);
        let is_package = packages
            .iter()
            .any(|one| one.directory == directory && one.has(step.program()));
        let is_script = matches!(extension(step.program()), "js" | "mjs" | "cjs" | "ts");
        let is_inline = step.program() == "node" && step.has_word(&["-e"]);
        (is_package || is_script || is_inline)
            .then(|| step.local_words(tree))
            .ok_or("it is no script of the project, and no command of its packages")?
    };
    placed(tree, step, words)
}

fn sequelize_obstacle(tree: &Tree, directory: &str, words: &[String]) -> Option<&'static str> {
    let has_paths = words
        .iter()
        .any(|word| word.starts_with("--migrations-path"));
    (words[0] == "sequelize" && !has_paths && tree.has(&join(directory, ".sequelizerc")))
        .then_some(HIDDEN_SETTINGS)
}

/// A command line starts at the top of the project, unless it names a package's script.
pub(super) fn placed(
    tree: &Tree,
    step: &Step,
    words: Vec<String>,
) -> Result<Vec<String>, &'static str> {
    const ELSEWHERE: &str = "it starts in another directory";
    if step.needs_shell {
        return Err("it needs a shell");
    }
    let directory = step.directory().ok_or(ELSEWHERE)?;
    let packages = Package::all(tree);
    let Some(package) = packages
        .iter()
        .find(|one| one.directory == directory && !directory.is_empty())
    else {
        // The path of a script has been resolved, but no other.
        return (directory.is_empty() || words[0] == "node")
            .then_some(words)
            .ok_or(ELSEWHERE);
    };
    let name = step.script.as_deref().ok_or(ELSEWHERE)?;
    let has_hook = ["pre", "post"]
        .iter()
        .any(|prefix| package.script(&format!("{prefix}{name}")).is_some());
    let is_plain = package
        .script(name)
        .is_some_and(|text| !text.contains(['&', ';', '|', '$']));
    (is_plain && !has_hook)
        .then(|| package.run(name))
        .ok_or(ELSEWHERE)
}

/// The directories and names of the scripts that are not for development, in the package of the file `code` and at the top.
pub(crate) fn release_scripts<'a>(tree: &'a Tree, code: &str) -> Vec<(&'a str, String)> {
    let mut packages = Package::all(tree);
    packages.retain(|one| ["", start::owner(tree, code)].contains(&one.directory));
    let scripts = packages.iter().flat_map(|package| {
        let names = package.json["scripts"].as_object().into_iter().flatten();
        names.map(|(name, _)| (package.directory, name.clone()))
    });
    let is_local = |name: &str| {
        ["test", "dev", "watch", "build", "lint", "debug"]
            .iter()
            .any(|part| name.contains(part))
    };
    scripts
        .filter(|(_, name)| !is_local(name))
        .take(200)
        .collect()
}

/// A script of the package has the options that its tool needs. `code` is the file of the application.
pub(crate) fn migration(tree: &Tree, launch: &Launch, code: &str) -> Option<Migration> {
    let packages = Package::all(tree);
    let package = packages
        .iter()
        .find(|one| one.directory == start::owner(tree, code))?;
    let place = join(package.directory, "package.json");
    let scripts = package.json["scripts"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| name);
    let mut names = Vec::from_iter(
        scripts
            .filter(|name| !name.contains("test") && !name.contains("dev"))
            .take(200),
    );
    names.sort_by_key(|name| (!name.contains("prod"), name.len()));
    let mut steps = names
        .iter()
        .flat_map(|name| launch.package_script(tree, package.directory, name));
    let scripted = steps.find_map(|step| {
        let (tool, words) = tool_words(tree, &step).filter(|_| step.suits_release())?;
        tool.command
            .iter()
            .all(|word| words.iter().any(|own| own == word))
            .then_some((step, words))
    });
    if let Some((step, written)) = scripted {
        let (words, obstacle) = in_pod(tree, &step)
            .map_or_else(|reason| (written, Some(reason)), |words| (words, None));
        return Some(Migration {
            place,
            words,
            obstacle,
        });
    }
    TOOLS
        .iter()
        .filter(|tool| package.has(tool.package))
        .find_map(|tool| {
            let mut words = Vec::from_iter(tool.command.iter().map(|word| (*word).to_owned()));
            let starts = Vec::from_iter(
                tool.files
                    .iter()
                    .map(|file| format!("{}/{file}", package.directory)),
            );
            let has_files = tree.0.keys().any(|path| {
                starts
                    .iter()
                    .any(|start| path.starts_with(start.trim_start_matches('/')))
            });
            if !has_files {
                let is_source = |(path, text): &(&str, &str)| {
                    tool.package == "typeorm"
                        && text.contains("new DataSource(")
                        && text.contains("migrations")
                        && parent(path).starts_with(package.directory)
                };
                let (path, _) = tree.sources(&["ts", "js"]).into_iter().find(is_source)?;
                words.extend(["-d".to_owned(), path.to_owned()]);
            }
            let elsewhere = (!package.directory.is_empty())
                .then_some("it starts in another directory; make it a script of its package");
            let obstacle = tool
                .obstacle
                .or(sequelize_obstacle(tree, package.directory, &words))
                .or(elsewhere);
            Some(Migration {
                place: place.clone(),
                words,
                obstacle,
            })
        })
}
