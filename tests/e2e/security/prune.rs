//! Pruning keeps what any object uses, whichever user prunes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use euston_tests::wait::until;
use serde_json::{Value, json};

use super::push_rights::recipe;
use super::users::{Kubectl, kubeconfig};
use crate::cluster::{Cluster, binary, guest};

fn euston(kubeconfig: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(args).args(["-o", "json", "--kubeconfig"]);
    command.arg(kubeconfig).output().unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn ask(kubeconfig: &Path, args: &[&str]) -> Value {
    let output = euston(kubeconfig, args);
    assert!(output.status.success(), "{args:?}: {}", stderr(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// `NAME@DIGEST` of each image in a list.
fn names(images: &Value) -> BTreeSet<String> {
    let name = |image: &Value| format!("{}@{}", image["name"], image["digest"]).replace('"', "");
    images.as_array().unwrap().iter().map(name).collect()
}

/// A copy of a guest whose image has a digest of its own, because the image records the file's name.
fn build(cluster: &Cluster, name: &str) -> String {
    let path: PathBuf = cluster.dir.join(format!("{name}.wasm"));
    std::fs::copy(guest("hello.wasm"), &path).unwrap();
    path.to_str().unwrap().to_owned()
}

/// One object of each kind that can refer to an image. None of them has a pod that runs.
fn users(mut image: impl FnMut() -> String) -> Vec<Value> {
    let labels = json!({"app": "idle"});
    let pod = |image: String| json!({"nodeSelector": {"no": "node"}, "containers": [{"name": "a", "image": image}]});
    let object = |api: &str, kind: &str, spec: Value| json!({"apiVersion": api, "kind": kind, "metadata": {"name": kind.to_lowercase()}, "spec": spec});
    let mut objects = Vec::new();
    for kind in ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"] {
        let labels = json!({"app": kind});
        let template = json!({"metadata": {"labels": labels}, "spec": pod(image())});
        let mut spec = json!({"selector": {"matchLabels": labels}, "template": template});
        if kind != "DaemonSet" {
            spec["replicas"] = json!(0);
        }
        objects.push(object("apps/v1", kind, spec));
    }
    let mut job = json!({"template": {"metadata": {"labels": labels}, "spec": pod(image())}});
    job["template"]["spec"]["restartPolicy"] = json!("Never");
    let cron = json!({"schedule": "0 0 * * *", "suspend": true, "jobTemplate": {"spec": job}});
    objects.push(object("batch/v1", "CronJob", cron));
    let mut mounting = pod(image());
    mounting["initContainers"] = json!([{"name": "init", "image": image()}]);
    mounting["volumes"] = json!([{"name": "files", "image": {"reference": image()}}]);
    objects.push(object("v1", "Pod", mounting));
    let spin = json!({"image": image(), "executor": "missing", "replicas": 1});
    objects.push(object("core.spinkube.dev/v1alpha1", "SpinApp", spin));
    let knative = json!({"template": {"spec": {"containers": [{"image": image()}]}}});
    objects.push(object("serving.knative.dev/v1", "Service", knative));
    objects
}

#[tokio::test]
async fn a_team_prunes_only_its_own_images_and_none_that_another_team_uses() {
    let Some(kubectl) = Kubectl::find() else {
        return;
    };
    let cluster = Cluster::start(&[]);
    let root = cluster.kubeconfig();
    let admin = |line: &str, input: &str| kubectl.run(&root, line, input).unwrap();
    admin("create namespace shop", "");
    admin("apply -f -", recipe());
    let team = kubeconfig(
        &cluster,
        "shop",
        json!({"token": admin("create token ci -n shop", "")}),
    );
    let mut builds = 0;
    let mut push = |repository: &str| {
        builds += 1;
        let file = build(&cluster, &format!("build-{builds}"));
        let pushed = ask(
            &root,
            &["image", "push", &file, &format!("{repository}:v1")],
        );
        format!("{repository}@{}", pushed["digest"].as_str().unwrap())
    };
    let (unused, foreign) = (push("shop/app"), push("bank/app"));
    let objects = users(|| push("shop/app"));
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    admin("create -f -", &list.to_string());
    // From now on, only revisions refer to the first images of these.
    let newer = push("shop/app");
    for kind in ["deployment", "statefulset"] {
        let observed = "--for=jsonpath={.status.observedGeneration}=1";
        admin(&format!("wait {kind}/{kind} {observed}"), "");
        admin(&format!("set image {kind}/{kind} a={newer}"), "");
    }
    admin("run tagged --image=shop/app:v1", "");
    push("bank/app");

    for (args, expect) in [
        (&["image", "prune"][..], "name the repositories"),
        (&["image", "prune", "shop/app:v1"], "without a tag"),
        (
            &["image", "prune", "shop/app", "shop/none"],
            "no repository shop/none",
        ),
        (&["image", "prune", "bank/app"], "403"),
        (
            &["image", "push", &guest("hello.wasm"), "bank/app:v1"],
            r#"User "system:serviceaccount:shop:ci" cannot post path "/v2/bank/app/blobs/uploads/""#,
        ),
    ] {
        let output = euston(&team, args);
        assert!(
            !output.status.success() && stderr(&output).contains(expect),
            "{output:?}"
        );
    }
    let planned = ask(&root, &["image", "prune", "--dry-run"]);
    assert_eq!(
        names(&planned["pruned"]),
        [unused.clone(), foreign.clone()].into()
    );
    assert_eq!(
        names(&ask(&team, &["image", "prune", "shop/app"])["pruned"]),
        [unused].into()
    );
    assert_eq!(
        names(&ask(&root, &["image", "prune"])["pruned"]),
        [foreign].into()
    );

    let mounted = &objects[5]["spec"]["volumes"][0]["image"]["reference"];
    let warning = stderr(&euston(
        &team,
        &["image", "delete", mounted.as_str().unwrap()],
    ));
    assert!(
        warning.contains("in use by 1 object that you may not list"),
        "{warning}"
    );
    let warning = stderr(&euston(&root, &["image", "delete", "shop/app:v1"]));
    assert!(warning.contains("pods/tagged in default"), "{warning}");
    let target = stderr(&euston(&root, &["image", "delete", "bank/app:v1"]));
    assert!(
        target.starts_with("Target: ") && target.lines().count() == 1,
        "{target}"
    );
}

#[tokio::test]
async fn earlier_deployments_go_with_their_revisions_and_a_standby_keeps_its_image() {
    let Some(kubectl) = Kubectl::find() else {
        return;
    };
    let cluster = Cluster::start(&[]);
    let root = cluster.kubeconfig();
    let admin = |line: &str| kubectl.run(&root, line, "").unwrap();
    let deploy = |file: &str| {
        let deployed = ask(&root, &["deploy", &build(&cluster, file), "--name", "web"]);
        deployed["image"].as_str().unwrap().to_owned()
    };
    let [_first, second, third] = ["one", "two", "three"].map(deploy);
    assert_eq!(ask(&root, &["image", "prune"])["pruned"], json!([]));
    assert_eq!(names(&ask(&root, &["image", "list"])).len(), 3);
    admin(r#"patch deployment web -p {"spec":{"revisionHistoryLimit":1}}"#);

    let push = |file: &str| {
        let pushed = ask(&root, &["image", "push", &build(&cluster, file), "idle:v1"]);
        format!("idle@{}", pushed["digest"].as_str().unwrap())
    };
    let standby = push("standby");
    admin("create deployment idle --image=idle:v1 --port=80");
    admin("expose deployment idle");
    admin("rollout status deployment idle");
    admin("annotate deployment idle euston.dev/scale-to-zero=2s");
    admin("wait --for=delete pods -l app=idle --timeout=60s");
    let tagged = push("moved");
    assert!(!names(&ask(&root, &["image", "prune", "idle"])["pruned"]).contains(&standby));

    let expect = BTreeSet::from([second, third, standby, tagged]);
    until("the first image of web is gone", || async {
        let found = names(&ask(&root, &["image", "list"]));
        (found == expect).then_some(()).ok_or(format!("{found:?}"))
    })
    .await;
}
