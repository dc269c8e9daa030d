//! What the CLI sends to a terminal when an application's text has control characters.

use std::process::{Command, Stdio};

use crate::cluster::{Cluster, binary, finish};

const TEXT: &str = "a\x1b[2J\nb";

/// Runs `line` in a shell on a terminal, with `$TEXT` set. Returns the screen's input.
fn on_terminal(cluster: &Cluster, line: &str) -> Option<String> {
    let child = Command::new("script")
        .args(["-qec", line, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("EUSTON", binary())
        .env("TEXT", TEXT)
        .env("KUBECONFIG", cluster.kubeconfig())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn();
    let screen = finish(child.ok()?, line).stdout;
    Some(String::from_utf8_lossy(&screen).replace("\r\n", "\n"))
}

#[test]
fn control_characters_are_escaped_on_a_terminal_but_not_in_a_pipe() {
    let cluster = Cluster::start(&[]);
    for (arguments, expected) in [
        (r#"kv put "$TEXT" "$TEXT""#, "a\\u{1b}[2J\\nb written\n"),
        ("kv list", "a\\u{1b}[2J\\nb\n"),
        (r#"kv get "$TEXT""#, "a\\u{1b}[2J\nb"),
        (r#"deploy "$TEXT""#, "a\\u{1b}[2J\nb"),
        ("kv list | cat", TEXT),
        (r#"kv get "$TEXT" | cat"#, TEXT),
    ] {
        let Some(screen) = on_terminal(&cluster, &format!("\"$EUSTON\" {arguments}")) else {
            return test_support::missing("`script` from util-linux, to give the CLI a terminal");
        };
        assert!(screen.contains(expected), "{arguments}: {screen:?}");
    }
}
