use serde_json::json;

use super::*;
use crate::testing::{app, assert_fails, locked};
use crate::triggers::Handler;

#[test]
fn a_locked_application_is_parsed_and_round_trips() {
    let app = app();
    let web = app.component("web").unwrap();
    assert_eq!(web.files[0].path, "a/b");
    assert_eq!(web.files[0].content.inline.as_ref().unwrap(), "oats");
    assert_eq!(
        web.dependencies["a:b/c"].inherit,
        Inherit::Only(vec!["variables".into()])
    );
    assert_eq!(app.http[1].route, None);
    assert!(
        matches!(&app.http[2].handler, Handler::Static(r) if r.status == 302 && r.headers["location"] == "/shop")
    );
    assert_eq!(app.redis[0].address, "redis://queue");
    assert_eq!(
        (app.key_value_stores(), app.databases()),
        (["carts"].into(), ["orders"].into())
    );
    assert_eq!(app.component("library"), None);
    assert_eq!(App::from_json(&app.to_json()), Ok(app));
}

#[test]
fn invalid_and_unsupported_applications_are_rejected() {
    let check = |pointer: &str, value: Value, message: &str| {
        let mut locked = locked();
        *locked.pointer_mut(pointer).unwrap() = value;
        assert_fails(App::from_json(locked.to_string().as_bytes()), message);
    };
    check("/spin_lock_version", json!(2), "spin_lock_version 2");
    check("/must_understand/0", json!("quotas"), "\"quotas\"");
    check("/host_requirements/gpu", json!("required"), "\"gpu\"");
    check("/metadata/trigger", json!({}), "set address");
    check("/variables", json!({}), "\"flavour\" is not declared");
    check("/triggers", json!([]), "no triggers");
    check("/triggers/0/trigger_type", json!("sqs"), "type \"sqs\"");
    let trigger = |field, value, message| {
        check(
            &format!("/triggers/0/trigger_config/{field}"),
            value,
            message,
        )
    };
    trigger("executor", json!({"type": "fcgi"}), "executor \"fcgi\"");
    let entrypoint = json!({"type": "wagi", "entrypoint": "run"});
    trigger("executor", entrypoint, "call the function from main");
    trigger("route", json!({"private": false}), "route must be");
    trigger("component", json!("other"), "not defined");
    trigger("component", json!(null), "exactly one");
    let component = |field, value, message| check(&format!("/components/{field}"), value, message);
    component("3/id", json!("web"), "defined twice");
    component("3/id", json!("../x"), "invalid name");
    let part = json!([{"source": {"inline": ""}}]);
    component(
        "2/trigger_dependencies",
        json!({"m": part}),
        "unknown trigger dependency",
    );
    component(
        "2/trigger_dependencies",
        json!({"middleware": part}),
        "only HTTP triggers",
    );
    component("1/metadata/databases/0", json!("../x"), "store label");
    component("0/config/title", json!("{{ flavour"), "no closing");
    component("0/source/digest", json!("sha256:../x"), "invalid digest");
    component("0/source", json!({"source": "file:///a"}), "a digest or");
    component(
        "0/source",
        json!({"inline": "", "digest": digest_of(b"x")}),
        "does not match",
    );
    component("0/files/1/path", json!("a/../../x"), "outside");
    component("0/files/1/path", json!("a"), "file and a directory");
    component("0/files/1/path", json!("a/b"), "listed twice");
}
