//! The dashboard. The tests are Node.js scripts in this directory, because Playwright is a Node.js library.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::cluster::{binary, finish, free_port};
use crate::templates::in_repository;

fn run(script: &str) {
    let ports = [(); 3].map(|()| free_port().to_string());
    let child = Command::new("node")
        .arg(in_repository("tests/e2e/dashboard").join(script))
        .env("EUSTON", binary())
        .env("EUSTON_TEST_PORTS", ports.join(","))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let output = finish(child, script);
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
}

mod nightly {
    use super::*;

    #[test]
    fn users_operate_a_cluster_in_a_browser() {
        let default = || in_repository("target/tools/browser");
        let tools = std::env::var_os("EUSTON_BROWSER_TOOLS").map_or_else(default, PathBuf::from);
        if !tools.join("chromium").exists() {
            return test_support::missing("Chromium and Playwright; run tests/fetch-browser.sh");
        }
        run("browser.mjs");
    }
}

#[test]
fn the_proxy_serves_only_its_own_page() {
    run("guards.mjs");
}
