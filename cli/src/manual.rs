//! `euston manual`: the command reference, generated from the clap definitions.

use std::io::Write;
use std::path::Path;

use anyhow::Context;
use clap::{Arg, Command};

/// A table row: the syntax and the description.
type Row = (String, String);

/// Commands that refer to `euston server` for the options that they share with it.
const SHARE_SERVER_OPTIONS: [&str; 3] = ["euston dev", "euston agent", "euston store"];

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
    let server = root.find_subcommand("server");
    let server: Vec<Row> = server.map_or_else(Vec::new, |server| arguments(server, &[]));
    section(&mut page, &mut root, &[], &server);
    page
}

/// Appends `command` and its subcommands. `inherited` are the global options that a parent has listed, and
/// `server` the rows of `euston server`.
fn section(page: &mut String, command: &mut Command, inherited: &[clap::Id], server: &[Row]) {
    let usage = command.render_usage().to_string();
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let usage = usage.trim_start_matches("Usage: ");
    *page += &format!(
        "\n## {name}\n\n{}\n\n```text\n{usage}\n```\n",
        about(command)
    );

    let subcommands = command.get_subcommands().map(|sub| {
        let anchor = format!("{name} {}", sub.get_name()).replace(' ', "-");
        (format!("[{}](#{anchor})", sub.get_name()), about(sub))
    });
    table(page, "Command", subcommands.collect());

    let shares = SHARE_SERVER_OPTIONS.contains(&name);
    let rows = arguments(command, inherited).into_iter();
    let (shared, own): (Vec<Row>, Vec<Row>) = rows.partition(|row| shares && server.contains(row));
    table(page, "Argument", own);
    if !shared.is_empty() {
        let options: Vec<String> = shared.into_iter().map(|(option, _)| option).collect();
        let options = options.join(", ");
        *page += &format!("\nAs for [euston server](#euston-server): {options}.\n");
    }

    if let Some(examples) = command.get_after_help() {
        *page += &format!("\n```text\n{examples}\n```\n");
    }
    let globals = command.get_arguments().filter(|arg| arg.is_global_set());
    let globals: Vec<clap::Id> = globals.map(|arg| arg.get_id().clone()).collect();
    for subcommand in command.get_subcommands_mut() {
        section(page, subcommand, &globals, server);
    }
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

fn table(page: &mut String, heading: &str, rows: Vec<Row>) {
    if !rows.is_empty() {
        *page += &format!("\n| {heading} | Description |\n| --- | --- |\n");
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
        assert_eq!(undocumented, [""; 0]);
    }
}
