//! Fixtures and assertions for this crate's tests.

use proptest::test_runner::{Config, RngSeed};
use serde_json::{Value, json};

use crate::app::App;
use crate::content::digest_of;
use crate::error::Result;

pub(crate) const RUNTIME_CONFIG: &str = r#"
key_value_store.default = { type = "redis", url = "redis://cache:6379" }
key_value_store.carts = { type = "spin", path = "carts.db" }
sqlite_database.orders = { type = "spin", path = "data/orders.db" }
"#;

/// Ends inside the table of the component `web`, so that tests can append fields.
pub(crate) const MANIFEST: &str = r#"spin_manifest_version = 2
application = { name = "shop", authors = [] }
variables.flavour = { default = "oat" }
[[trigger.http]]
route = "/..."
component = "web"
[component.web]
source = "web.wasm"
build = { command = "make" }
"#;

pub(crate) const MANIFEST_V1: &str = r#"spin_version = "1"
name = "shop"
trigger = { type = "http", base = "/v1" }
[[component]]
id = "Shop_front"
source = "web.wasm"
allowed_http_hosts = ["a.test:81"]
config = { title = "shop" }
trigger = { route = "/...", executor = { type = "spin" } }
"#;

pub(crate) fn locked() -> Value {
    let source = json!({"content_type": "application/wasm", "digest": digest_of(b"wasm")});
    let trigger = |kind, config| json!({"id": "t", "trigger_type": kind, "trigger_config": config});
    json!({
        "spin_lock_version": 1,
        "must_understand": ["component_host_requirements"],
        "host_requirements": {"local_service_chaining": "required", "gpu": "optional"},
        "metadata": {"name": "shop", "trigger": {"type": "redis", "address": "redis://queue"}},
        "variables": {"flavour": {"default": "oat"}, "token": {"secret": true}},
        "triggers": [
            trigger("http", json!({"route": "/shop/...", "component": "web", "executor": null})),
            trigger("http", json!({"route": {"private": true}, "component": "stock"})),
            trigger("http", json!({"route": "/old", "static_response": {"status_code": 302, "headers": {"Location": "/shop"}}})),
            trigger("redis", json!({"channel": "{{ flavour }}", "component": "worker"})),
        ],
        "components": [
            {
                "id": "web",
                "source": source,
                "env": {"MODE": "test"},
                "config": {"title": "{{ flavour }} shop"},
                "files": [{"path": "/a/./b", "inline": "b2F0cw"}, {"path": "c", "digest": digest_of(b"c")}],
                "dependencies": {"a:b/c": {"source": source, "export": "d", "inherit": {"Some": ["variables"]}}},
                "metadata": {"allowed_outbound_hosts": ["http://stock.spin.internal"], "key_value_stores": ["carts"]},
            },
            {"id": "stock", "source": source, "metadata": {"databases": ["orders"], "allowed_http_hosts": null}},
            {"id": "worker", "source": source, "trigger_dependencies": {}},
            {"id": "library", "source": source},
        ],
    })
}

pub(crate) fn app() -> App {
    App::from_json(locked().to_string().as_bytes()).unwrap()
}

#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T>, expected: &str) {
    let Err(error) = result else {
        panic!("expected an error with {expected:?}");
    };
    assert!(error.0.contains(expected), "{error} lacks {expected:?}");
}

pub(crate) fn seeded() -> Config {
    Config {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    }
}
