//! The steps of docs/guides/undo.md.

use serde_json::Value;

use super::{Session, TEAM, User};

const DEPLOYMENT: &str = "---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: shop}, spec: {replicas: 0, selector: {matchLabels: {app: shop}}, template: {
  metadata: {labels: {app: shop}, annotations: {euston.dev/replicated-data: shop}}, spec: {containers: [{name: a, image: 'a:v1'}]}}}}";
const CREATE: &str = "CREATE TABLE orders AS SELECT 7; SELECT * FROM orders";
const READ: &str = "SELECT * FROM orders";

#[test]
fn a_team_undoes_a_dropped_table_and_a_deletion_but_not_those_of_an_earlier_namespace() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    session.apply(TEAM);
    session.apply(DEPLOYMENT);
    let can = |what: &str| {
        session.prints(
            &format!("auth can-i {what} --as system:serviceaccount:default:editor"),
            "yes",
        )
    };
    can("update databases --subresource=data");
    let (editor, viewer) = (User::new(&session, "editor"), User::new(&session, "viewer"));
    let run = |line: &str| {
        serde_json::from_str::<Value>(&editor.run(&format!("db {line} -o json"), "").unwrap())
            .unwrap()
    };

    editor.query("shop --create", CREATE);
    let restore = format!("restore shop --to {}", jiff::Timestamp::now());
    editor
        .run("db execute shop -", "DROP TABLE orders")
        .unwrap();
    assert!(run("list")[0]["historySince"].is_string());
    editor.fails(&format!("db {restore}"), "", "confirm with --yes");
    viewer.fails(
        &format!("db {restore} --yes"),
        "",
        "right to update databases/data",
    );
    editor.fails("db restore shop --to 1h --yes", "", "its history begins at");
    editor.fails("db restore shop --to 2999-01-01 --yes", "", "in the future");
    run(&format!("{restore} --as before"));
    assert_eq!(editor.query("before", READ), 7);
    editor.fails(&format!("db {restore} --as before"), "", "exists");
    let restored = run(&format!("{restore} --yes"));
    assert_eq!(editor.query("shop", READ), 7);
    run(&format!(
        "restore shop --yes --to {}",
        restored["undo"].as_str().unwrap()
    ));
    editor.fails("db execute shop -", READ, "no such table");

    session.prints(
        "annotate database shop.default euston.dev/history=20d",
        "annotate",
    );
    session.prints(
        "delete database shop.default",
        "in use by the application shop",
    );
    editor.fails("db execute shop - --create", READ, "no such table");
    run("undelete shop");
    session.prints("get database shop.default -o yaml", "history: 20d");
    run(&format!("{restore} --yes"));
    assert_eq!(editor.query("shop", READ), 7);
    run("delete before --purge");
    editor.fails("db undelete before", "", "no such deleted database");

    let create_namespace = || {
        session.prints("create namespace team", "created");
        session.prints("-n team create rolebinding editor --clusterrole=cluster-admin --serviceaccount=default:editor", "created");
        can("-n team list databases");
    };
    create_namespace();
    editor.query("shop -n team --create", CREATE);
    session.prints(
        "-n team annotate database shop.default euston.dev/history=30d",
        "annotate",
    );
    session.prints("delete namespace team", "deleted");
    create_namespace();
    assert_eq!(run("list -n team --deleted").to_string(), "[]");
    editor.fails("db undelete shop -n team", "", "cluster administrator");
    editor.fails("db delete shop -n team --purge", "", "not found");
    session.prints("create clusterrolebinding promoted --clusterrole=cluster-admin --serviceaccount=default:editor", "created");
    can("-A list secrets");
    assert_eq!(run("list -n team --deleted")[0]["earlierNamespace"], true);
    run("undelete shop -n team");
    assert_eq!(editor.query("shop -n team", READ), 7);
    session.prints(
        "-n team get database shop.default -o jsonpath={.metadata.annotations}",
        "30d",
    );
}
