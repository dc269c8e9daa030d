//! What `edition = 2` changes in a deployment, and what it keeps.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;
use test_support::loopback::free_node_port;

use crate::harness::cluster::{Cluster, binary, finish, guest};
use crate::harness::site::Site;
use crate::harness::web::get_once;

#[test]
fn the_edition_equals_the_keys_that_suit_each_guest() {
    const HTTPS: &str = "gateway.https-only = true";
    const CHECK: &str = "rollout-check = true";
    const GRACE: &str = "limits.grace-period = '10m'";
    let site = Site::new();
    let (spin, plain) = (site.bank_project(), site.data("plain"));
    let built = euston_builder::adapter::Output::of(&plain).wasm;
    fs::create_dir_all(built.parent().unwrap()).unwrap();
    fs::copy(guest("hello.wasm"), built).unwrap();
    fs::create_dir(plain.join("public")).unwrap();
    fs::write(plain.join("public/index.html"), "Hello").unwrap();
    let source = |name: &str, keys: &str| format!("source = '{}'\n{keys}", guest(name));
    let events = "domains = ['a.test']\n[[events.subscriptions]]\nname = 'a'\npath = '/a'";
    for (dir, keys, defaults) in [
        (
            &plain,
            source("tally.wasm", events),
            &[HTTPS, CHECK, GRACE, "protect-event-paths = true"][..],
        ),
        (&plain, source("hello.wasm", "rollout-check = false"), &[]),
        (&plain, source("envprint.wasm", ""), &[]),
        (
            &plain,
            source("echo-server.wasm", &format!("port = 3000\n{events}")),
            &[HTTPS, GRACE],
        ),
        (&plain, "static.directory = 'public'".to_owned(), &[CHECK]),
        (
            &plain,
            "build = { adapter = 'typescript', entry = 'a' }\nsandbox.mode = 'handler'".to_owned(),
            &[CHECK, "sandbox.requests = 1000"],
        ),
        (&spin, String::new(), &[CHECK]),
    ] {
        let manifests = |first: &str| {
            fs::write(dir.join("euston.toml"), format!("{first}\n{keys}")).unwrap();
            let mut command = Command::new(binary());
            command.args(["deploy", "--dry-run", "--no-build"]).arg(dir);
            let output = command.output().unwrap();
            assert!(output.status.success(), "{keys}: {output:?}");
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
        };
        let [printed, warnings] = manifests("edition = 2");
        assert_eq!(printed, manifests(&defaults.join("\n"))[0], "{keys}");
        assert_eq!(
            warnings.contains("shared buckets"),
            printed.contains("keyvalue-scope"),
            "{keys}: {warnings}"
        );
    }
}

/// Runs `euston LINE` in the cluster's directory.
fn stdout(cluster: &Cluster, line: &str) -> String {
    let child = Command::new(binary())
        .args(line.split(' '))
        .current_dir(&cluster.dir)
        .env("KUBECONFIG", cluster.kubeconfig())
        .stdout(Stdio::piped())
        .spawn();
    let output = finish(child.unwrap(), line);
    assert!(output.status.success(), "{line}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn an_application_keeps_its_keys_when_its_edition_changes() {
    let cluster = Cluster::start(&[]);
    // Each deployment gets one request, which increments a key of its bucket.
    for (name, edition, is_deleted_first, bucket, count, warning) in [
        ("old", 1, false, "default", "1", None),
        ("old", 2, false, "default", "2", None),
        (
            "old",
            2,
            true,
            "default",
            "3",
            Some("uses the shared bucket"),
        ),
        (
            "new",
            2,
            false,
            "new.default",
            "1",
            Some("keys in the bucket \\\"default"),
        ),
        ("new", 1, false, "new.default", "2", None),
        ("new", 2, true, "new.default", "3", None),
        (
            "new",
            1,
            true,
            "default",
            "4",
            Some("keys in the bucket \\\"new.default"),
        ),
    ] {
        let (source, port) = (guest("tally.wasm"), free_node_port());
        let keys = format!(
            "edition = {edition}\nname = '{name}'\nsource = '{source}'\nnode-port = {port}"
        );
        fs::write(cluster.dir.join("euston.toml"), &keys).unwrap();
        if is_deleted_first {
            stdout(&cluster, "app delete --yes");
        }
        let result: Value = stdout(&cluster, "deploy -o json").parse().unwrap();
        get_once(result["url"].as_str().unwrap()).await.unwrap();
        assert_eq!(
            stdout(&cluster, &format!("kv get cookies -b {bucket}")),
            count,
            "{keys}"
        );
        let warnings = result["warnings"].to_string();
        assert_eq!(
            warnings.contains(warning.unwrap_or("bucket")),
            warning.is_some(),
            "{keys}: {warnings}"
        );
    }
}
