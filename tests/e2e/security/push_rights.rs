//! The recipe of docs/guides/images.md for limiting a team to its own repositories.

use std::process::Command;

use euston_images::Digest;
use serde_json::json;

use super::users::{Kubectl, kubeconfig, run, status};
use crate::cluster::{Cluster, binary, guest};

/// The YAML block of the manual's section.
pub(super) fn recipe() -> &'static str {
    let manual = include_str!("../../../docs/guides/images.md");
    let (_, section) = manual.split_once("## Push rights for a team").unwrap();
    let (_, block) = section.split_once("```yaml\n").unwrap();
    block.split_once("```").unwrap().0
}

#[tokio::test]
async fn a_team_changes_only_its_own_repositories() {
    let Some(kubectl) = Kubectl::find() else {
        return;
    };
    let cluster = Cluster::start(&[]);
    let admin = |line: &str, input: &str| kubectl.run(&cluster.kubeconfig(), line, input).unwrap();
    admin("create namespace shop", "");
    admin("apply -f -", recipe());
    let token = admin("create token ci -n shop", "");
    let team = kubeconfig(&cluster, "shop", json!({ "token": token }));
    let (hello, counter) = (guest("hello.wasm"), guest("counter.wasm"));
    assert!(cluster.push(&hello, "bank/app:v1").status.success());

    let push = |file: &str, name: &str| {
        let mut command = Command::new(binary());
        command.args(["image", "push", file, name, "--kubeconfig"]);
        run(command.arg(&team), "")
    };
    push(&counter, "shop/api/server:v1").unwrap();
    push(&hello, "shop/app:v1").unwrap();
    for name in [
        "bank/app:v1",
        "bank/shop/app:v1",
        "shopping/app:v1",
        "app:v1",
    ] {
        let error = push(&counter, name).unwrap_err();
        assert!(error.contains("403"), "{name}: {error}");
    }

    admin(
        "create rolebinding ci --clusterrole=edit --serviceaccount=shop:ci -n shop",
        "",
    );
    let deploy = |flags: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["deploy", &hello, "-n", "shop", "-o", "json"]);
        run(command.args(flags).arg("--kubeconfig").arg(&team), "")
    };
    let error = deploy(&["--repository", "hello"]).unwrap_err();
    assert!(
        error.contains(r#"shop:ci" cannot post path "/v2/hello/"#),
        "{error}"
    );
    let error = deploy(&["--repository", "shop/hello:v1"]).unwrap_err();
    assert!(error.contains("without a host, tag or digest"), "{error}");
    let deployed = deploy(&["--domain", "localhost"]).unwrap();
    assert!(
        deployed.contains(r#""image":"shop/hello@sha256:"#)
            && deployed.contains(r#""url":"http://localhost"#),
        "{deployed}"
    );

    let blob = Digest::of(&std::fs::read(&hello).unwrap());
    for (method, path, code) in [
        ("GET", "", 200),
        ("GET", "shop/app/tags/list", 200),
        ("GET", "_catalog", 403),
        ("GET", "bank/app/tags/list", 403),
        ("GET", "bank/app/manifests/v1", 403),
        ("PUT", "bank/app/manifests/v2", 403),
        ("DELETE", "bank/app/manifests/v1", 403),
        ("DELETE", "shop/../bank/app/manifests/v1", 400),
        ("DELETE", "shop/%2e%2e%2fbank/app/manifests/v1", 400),
        (
            "POST",
            &format!("bank/app/blobs/uploads/?mount={blob}&from=shop/app"),
            403,
        ),
        // Both teams' images contain this blob.
        ("DELETE", &format!("shop/app/blobs/{blob}"), 405),
        ("DELETE", "shop/app/manifests/v1", 202),
    ] {
        let found = status(&cluster, &token, method, &format!("/v2/{path}")).await;
        assert_eq!(found, code, "{method} {path}");
    }
    let manifest = admin("get --raw /v2/bank/app/manifests/v1", "");
    assert!(manifest.contains(&blob.to_string()), "{manifest}");
    admin(&format!("get --raw /v2/bank/app/blobs/{blob}"), "");
}
