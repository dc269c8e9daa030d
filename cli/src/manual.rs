//! `euston manual`: the command reference, generated from the clap definitions.

use std::io::Write;
use std::path::Path;

use anyhow::Context;
use clap::{Arg, Command};

/// A table row: the syntax and the description.
type Row = (String, String);

/// The rows that a command has listed in full.
type Listed = (String, Vec<Row>);

/// A command that shares this many arguments with an earlier one refers to it.
const SHARED_MIN: usize = 3;

/// Writes man pages into `man`, or Markdown to stdout.
pub(crate) fn run(root: Command, man: Option<&Path>) -> anyhow::Result<()> {
    match man {
        Some(dir) => std::fs::create_dir_all(dir)
            .and_then(|()| clap_mangen::generate_to(root, dir))
            .with_context(|| format!("cannot write man pages to {}", dir.display())),
        None => std::io::stdout()
            .write_all(markdown(root).as_bytes())
            .context("cannot write to stdout"),
    }
}

fn markdown(root: Command) -> String {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let mut page = "# Command reference\n\n\
        Generated with `euston manual > docs/reference/cli.md`. The options of a command also apply to its subcommands.\n"
        .to_owned();
    // `dev` comes first, but has only some of the server's options.
    let globals = global_options(&root);
    let server = root.find_subcommand("server");
    let server = server.map(|server| ("euston server".to_owned(), arguments(server, &globals)));
    section(&mut page, &mut root, &[], &mut Vec::from_iter(server));
    page
}

/// Appends `command` and its subcommands. `inherited` are the global options that a parent has listed.
fn section(
    page: &mut String,
    command: &mut Command,
    inherited: &[clap::Id],
    listed: &mut Vec<Listed>,
) {
    let usage = command.render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let depth = name.split(' ').count();
    let level = if depth > 2 { "###" } else { "##" };
    *page += &format!("\n{level} {name}\n\n{}\n", about(command));
    // Without positional or required arguments, the usage would repeat the heading.
    let syntax = usage.trim_start_matches(name).replace("[OPTIONS]", "");
    if !matches!(syntax.trim(), "" | "<COMMAND>") {
        *page += &format!("\n```text\n{usage}\n```\n");
    }
    if depth == 1 {
        let names = command.get_subcommands().map(Command::get_name);
        let links = Vec::from_iter(names.map(|sub| format!("[{sub}](#{name}-{sub})")));
        *page += &format!("\nCommands: {}.\n", links.join(", "));
    }

    let mut own = arguments(command, inherited);
    let count = |rows: &[Row]| own.iter().filter(|row| rows.contains(row)).count();
    let source = listed.iter().rev().max_by_key(|(_, rows)| count(rows));
    let source = source.filter(|(source, rows)| source != name && count(rows) >= SHARED_MIN);
    let reference = source.map(|(source, rows)| {
        let shared = own.extract_if(.., |row| rows.contains(row));
        let shared = Vec::from_iter(shared.map(|(option, _)| option)).join(", ");
        let anchor = source.replace(' ', "-");
        format!("\nAs for [{source}](#{anchor}): {shared}.\n")
    });
    table(page, &own);
    *page += &reference.unwrap_or_default();
    listed.push((name.to_owned(), own));

    if let Some(examples) = command.get_after_help() {
        *page += &format!("\n```text\n{examples}\n```\n");
    }
    let globals = global_options(command);
    for subcommand in command.get_subcommands_mut() {
        section(page, subcommand, &globals, listed);
    }
}

fn global_options(command: &Command) -> Vec<clap::Id> {
    let globals = command.get_arguments().filter(|arg| arg.is_global_set());
    globals.map(|arg| arg.get_id().clone()).collect()
}

fn arguments(command: &Command, inherited: &[clap::Id]) -> Vec<Row> {
    let listed = |arg: &&Arg| {
        let is_inherited = arg.is_global_set() && inherited.contains(arg.get_id());
        let is_built_in = matches!(arg.get_id().as_str(), "help" | "version");
        !(is_inherited || is_built_in || arg.is_hide_set())
    };
    let arguments = command.get_arguments().filter(listed);
    arguments
        .map(|arg| (syntax(arg), description(arg)))
        .collect()
}

fn table(page: &mut String, rows: &[Row]) {
    if !rows.is_empty() {
        *page += "\n| Argument | Description |\n| --- | --- |\n";
    }
    for (name, text) in rows {
        let (name, text) = (name.replace('|', "\\|"), text.replace('|', "\\|"));
        *page += &format!("| {name} | {text} |\n");
    }
}

fn about(command: &Command) -> String {
    command
        .get_about()
        .map(ToString::to_string)
        .unwrap_or_default()
}

fn syntax(arg: &Arg) -> String {
    match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(_)) => format!("`-{short}`, `{arg}`"),
        _ => format!("`{arg}`"),
    }
}

fn description(arg: &Arg) -> String {
    let mut text = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if !arg.get_action().takes_values() {
        return text;
    }
    let values = arg.get_possible_values();
    let values: Vec<&str> = values.iter().map(|value| value.get_name()).collect();
    if !values.is_empty() {
        text += &format!(" [values: {}]", values.join(", "));
    }
    for default in arg.get_default_values().iter().filter(|v| !v.is_empty()) {
        text += &format!(" [default: {}]", default.to_string_lossy());
    }
    if let Some(variable) = arg.get_env() {
        text += &format!(" [env: {}]", variable.to_string_lossy());
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn the_committed_reference_is_current() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/cli.md");
        assert!(
            std::fs::read_to_string(path).unwrap() == markdown(Cli::command()),
            "run: target/debug/euston manual > docs/reference/cli.md"
        );
    }

    #[test]
    fn every_command_and_argument_has_help() {
        let page = markdown(Cli::command());
        let undocumented: Vec<&str> = page.lines().filter(|line| line.contains("|  ")).collect();
        assert!(!page.contains("\n\n\n"), "a command has no description");
        assert_eq!(undocumented, [""; 0]);
    }
}
