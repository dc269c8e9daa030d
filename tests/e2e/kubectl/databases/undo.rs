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

#[test]
fn a_repeated_mistake_makes_history_coarse_and_can_still_be_undone() {
    const FILL: &str = "CREATE TABLE orders AS WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 100)
        SELECT 7 AS price, randomblob(3900) AS note FROM n; SELECT 1";
    const PRICE: &str = "SELECT max(price) FROM orders";
    let Some(session) = Session::start(&[]) else {
        return;
    };
    session.apply(TEAM);
    session.prints(
        "auth can-i update databases --subresource=data --as system:serviceaccount:default:editor",
        "yes",
    );
    let editor = User::new(&session, "editor");
    let run = |line: &str| {
        serde_json::from_str::<Value>(&editor.run(&format!("{line} -o json"), "").unwrap()).unwrap()
    };
    editor.query("shop --create", FILL);
    session.prints(
        "annotate database shop.default euston.dev/history-size=1Mi",
        "annotate",
    );
    let times = [(); 6].map(|()| {
        // So that whole seconds lie between the states.
        std::thread::sleep(std::time::Duration::from_millis(400));
        let before = jiff::Timestamp::now();
        editor.query(
            "shop",
            "UPDATE orders SET price = price + 1, note = randomblob(3900); SELECT 1",
        );
        before
    });
    session.prints(
        "get --raw /euston/v1/status?namespace=default",
        "HistoryCoarse",
    );
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while run("db list")[0]["historyBytes"].as_u64() > Some(1 << 20) {
        assert!(std::time::Instant::now() < deadline);
    }
    let time = |value: &Value| value.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    let listed = &run("db list")[0];
    assert!(
        time(&listed["historySince"]) < times[0] && time(&listed["historyExactSince"]) > times[1],
        "{listed}"
    );

    let copies = [1, 2].map(|at| run(&format!("db restore shop --to {} --as copy{at}", times[at])));
    assert!(
        copies
            .iter()
            .any(|one| time(&one["time"]).as_millisecond()
                < time(&one["requested"]).as_millisecond()),
        "{copies:?}"
    );
    run(&format!("db restore shop --yes --to {}", times[0]));
    assert_eq!(editor.query("shop", PRICE), 7);
}
