//! Top-level code gets the variables and files of its pod, also those that its build did not know.

use std::fs;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::{Deployed, Project, body, until_body};
use crate::cluster::Cluster;
use crate::templates::in_repository;

/// Each request gets a new sandbox.
async fn deploy(project: &Project, cluster: &Cluster, adapter: &str, entry: &str) -> Deployed {
    let settings = format!("name = 'my-app'\nbuild = {{adapter = '{adapter}', entry = '{entry}'}}");
    fs::write(project.path.join("euston.toml"), settings).unwrap();
    let keys = json!({"SECRET_KEY": "hidden", ".env": "DESTRUCTURED=file"});
    let secret = json!({"metadata": {"name": "keys"}, "stringData": keys});
    let secret: Secret = serde_json::from_value(secret).unwrap();
    let secrets = Api::default_namespaced(cluster.client().await);
    secrets
        .create(&PostParams::default(), &secret)
        .await
        .unwrap();
    let app = project.deploy(cluster, &["--sandbox-requests=1", "--env=UNUSED=1"]);
    // The top level has run only in the build.
    assert_eq!(
        body(&app, "/started"),
        body(&app, "/started"),
        "{}",
        app.stderr
    );
    app
}

/// Gives the container only these variables or mounts.
pub(super) async fn set(cluster: &Cluster, field: &str, item: Value) {
    let api = Api::<Deployment>::default_namespaced(cluster.client().await);
    let mut container =
        json!(api.get("my-app").await.unwrap())["spec"]["template"]["spec"]["containers"][0].take();
    for name in ["env", "envFrom", "volumeMounts"] {
        container[name] = json!([]);
    }
    container[field] = json!([item]);
    let pod = json!({"containers": [container], "volumes": [{"name": "keys", "secret": {"secretName": "keys", "optional": true}}]});
    let patch = Patch::Merge(json!({"spec": {"template": {"spec": pod}}}));
    api.patch("my-app", &PatchParams::default(), &patch)
        .await
        .unwrap();
}

async fn check(cluster: &Cluster, app: &Deployed, cases: &[(&str, Value, &str)]) {
    for (field, item, expected) in cases {
        set(cluster, field, item.clone()).await;
        until_body(app, "/settings", |body| body == *expected).await;
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn the_top_level_of_python_gets_its_pods_settings() {
    let Some(project) = Project::template("python") else {
        return;
    };
    fs::copy(in_repository("tests/frameworks/python/settings.py"), project.path.join("src/app.py")).unwrap();
    let cluster = Cluster::start(&[]);
    let app = deploy(&project, &cluster, "python", "src/app.py:app").await;
    assert_eq!(body(&app, "/settings"), "development development False");
    assert_ne!(body(&app, "/code"), body(&app, "/code"));
    check(&cluster, &app, &[
        ("envFrom", json!({"secretRef": {"name": "keys"}}), "hidden hidden False"),
        ("env", json!({"name": "PRESENT", "value": ""}), "development development True"),
        ("volumeMounts", json!({"name": "keys", "mountPath": "/run/keys"}), "hidden hidden False"),
        ("args", json!("--key"), "development development False--key"),
    ]).await;
}

#[tokio::test]
#[rustfmt::skip]
async fn the_top_level_of_javascript_gets_its_pods_settings() {
    let Some(project) = Project::copy("typescript", "node/settings") else {
        return;
    };
    let cluster = Cluster::start(&[]);
    let app = deploy(&project, &cluster, "typescript", "settings.ts").await;
    assert_eq!(body(&app, "/settings"), "development development development false production");
    check(&cluster, &app, &[
        ("envFrom", json!({"secretRef": {"name": "keys"}}), "hidden hidden development false production"),
        ("env", json!({"name": "DESTRUCTURED", "value": "set"}), "development development set false production"),
        ("env", json!({"name": "PRESENT", "value": ""}), "development development development true production"),
        ("env", json!({"name": "NODE_ENV", "value": "test"}), "development development development false test"),
        ("volumeMounts", json!({"name": "keys", "mountPath": "/app/.env", "subPath": ".env"}), "development development file false production"),
        ("args", json!("--key"), "development development development false production --key"),
    ]).await;
}
