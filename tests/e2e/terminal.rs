//! What the CLI sends to a terminal when an application's text has control characters.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, binary, finish, guest};

const TEXT: &str = "a\x1b[2J\nb";

/// Runs `line` in a shell on a terminal, with `$TEXT` set. Returns the screen's input.
fn on_terminal(cluster: &Cluster, line: &str) -> Option<String> {
    let screen = finish(start(cluster, line, Stdio::null())?, line).stdout;
    Some(String::from_utf8_lossy(&screen).replace("\r\n", "\n"))
}

fn start(cluster: &Cluster, line: &str, keys: Stdio) -> Option<Child> {
    Command::new("script")
        .args(["-qec", line, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("EUSTON", binary())
        .env("TEXT", TEXT)
        .env("KUBECONFIG", cluster.kubeconfig())
        .stdin(keys)
        .stdout(Stdio::piped())
        .spawn()
        .ok()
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

#[test]
fn a_command_reads_a_password_and_ctrl_c_from_the_terminal() {
    let cluster = Cluster::start(&[]);
    let run = r#""$EUSTON" app run resident -- ask; echo "code $?""#;
    let line = format!(
        r#""$EUSTON" deploy {}; modes=$(stty -g); {run}; {run}; test "$modes" = "$(stty -g)""#,
        guest("resident.wasm")
    );
    let Some(mut child) = start(&cluster, &line, Stdio::piped()) else {
        return test_support::missing("`script` from util-linux, to give the CLI a terminal");
    };
    let (mut keys, screen) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
    let typing = std::thread::spawn(move || {
        let (mut replies, mut seen) = (["hiddenx\x7f\r", "\x03"].into_iter(), String::new());
        for line in BufReader::new(screen).lines().map_while(Result::ok) {
            if line.contains("command [") {
                keys.write_all(replies.next().unwrap().as_bytes()).unwrap();
            }
            seen += &format!("{line}\n");
        }
        seen
    });
    let (is_restored, seen) = (
        finish(child, &line).status.success(),
        typing.join().unwrap(),
    );
    assert!(
        seen.contains("7 bytes\ncode 0") && seen.contains("code 130"),
        "{seen}"
    );
    assert!(is_restored && !seen.contains("hidden"), "{seen}");
}
