//! Turns a page of the manual into the steps that its reader takes. CONTRIBUTING.md has the conventions.

use super::markdown::{Block, Page};

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Run(Run),
    Write {
        path: String,
        text: String,
        append: bool,
    },
}

#[derive(Debug, PartialEq)]
pub(super) struct Run {
    pub(super) command: String,
    pub(super) expected: Option<String>,
    pub(super) fails: bool,
}

impl Step {
    fn run(command: &str) -> Self {
        Self::Run(Run {
            command: command.to_owned(),
            expected: None,
            fails: false,
        })
    }
}

pub(super) fn steps(page: Page) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut previous_ran = false;
    for block in page.blocks {
        let (mut runs, mut fails) = (!block.text.starts_with("# on "), false);
        for note in &block.notes {
            match note.split_once(": ").unwrap_or((note, "")) {
                ("before", command) => steps.push(Step::run(command)),
                ("not run" | "excerpt", detail) if !detail.is_empty() => runs = false,
                ("fails", "") => fails = true,
                _ => panic!("unknown note {note:?}"),
            }
        }
        match block.language.as_str() {
            _ if !runs => {}
            "sh" => {
                steps.extend(commands(&block.text).iter().map(|text| Step::run(text)));
                last_run(&mut steps).fails = fails;
            }
            "text" if previous_ran => {
                let earlier = last_run(&mut steps).expected.replace(block.text);
                assert_eq!(earlier, None, "two outputs for one command");
            }
            "text" => runs = false,
            _ => steps.push(file(&block)),
        }
        previous_ran = runs;
    }
    steps
}

fn last_run(steps: &mut [Step]) -> &mut Run {
    match steps.last_mut() {
        Some(Step::Run(run)) => run,
        other => panic!("output must follow a command, not {other:?}"),
    }
}

/// One command per line, except for continued lines and here-documents that end with `EOF`.
fn commands(script: &str) -> Vec<String> {
    let (mut commands, mut command, mut in_document) = (Vec::new(), String::new(), false);
    for line in script.lines() {
        if command.is_empty() && (line.is_empty() || line.starts_with('#')) {
            continue;
        }
        command.extend([line, "\n"]);
        in_document = match in_document {
            true => line != "EOF",
            false => line.contains("<<") && line.contains("EOF"),
        };
        if !in_document && !line.ends_with(['\\', '|']) && !line.ends_with("&&") {
            commands.push(std::mem::take(&mut command).trim_end().to_owned());
        }
    }
    assert_eq!(command, "", "a command does not end");
    commands
}

/// A block whose first line is a comment with `PATH` or `Add to PATH`.
fn file(block: &Block) -> Step {
    let first = block.text.lines().next().unwrap_or_default();
    let markers = ["# ", "// ", "-- ", "<!-- "];
    let comment = markers.iter().find_map(|start| first.strip_prefix(start));
    let comment = comment.unwrap_or_default().trim_end_matches(" -->");
    let appended = comment.strip_prefix("Add to ");
    let path = appended.unwrap_or(comment);
    let is_path = path.contains('.') && !path.contains(' ');
    assert!(is_path, "this block would not be checked:\n{}", block.text);
    Step::Write {
        path: path.to_owned(),
        text: block.text.clone(),
        append: appended.is_some(),
    }
}

/// Whether `output` contains `expected`, where `...` and line breaks match any text and spacing is ignored.
pub(super) fn matches(output: &str, expected: &str) -> bool {
    let normalize = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = normalize(output);
    let mut pieces = expected.lines().flat_map(|line| line.split("..."));
    pieces
        .try_fold(output.as_str(), |rest, piece| {
            Some(rest.split_once(&normalize(piece))?.1)
        })
        .is_some()
}

#[test]
fn expected_output_must_appear_in_order() {
    let output = "NAME   READY\nweb-1  1/1\n";
    assert!(matches(output, "NAME READY\nweb-... 1/1"));
    assert!(!matches(output, "web-... 0/1"));
    assert!(!matches(output, "web-1\nNAME"));
}

#[test]
fn a_page_becomes_files_and_commands_with_their_output() {
    let page = "<!-- before: true -->\n```toml\n# Add to a.toml\nx = 1\n```\n\
        <!-- not run: needs root -->\n```sh\nsudo x\n```\n```text\nignored\n```\n\
        <!-- fails -->\n```sh\na |\n b\ncat <<'EOF'\nc\nEOF\n```\n```text\nd\n```\n";
    let expected = [
        Step::run("true"),
        Step::Write {
            path: "a.toml".to_owned(),
            text: "# Add to a.toml\nx = 1\n".to_owned(),
            append: true,
        },
        Step::run("a |\n b"),
        Step::Run(Run {
            command: "cat <<'EOF'\nc\nEOF".to_owned(),
            expected: Some("d\n".to_owned()),
            fails: true,
        }),
    ];
    assert_eq!(steps(Page::parse(page)), expected);
}
