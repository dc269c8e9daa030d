//! The writes of other clients. The controllers' simulation covers those of `euston deploy`, and rollbacks.

use euston_api::release::annotate;
use euston_gateway::annotations::{AUTH_HEADERS, AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::{Value, json};

use super::*;

fn public(domain: &str) -> Exposure {
    Exposure {
        port: Some(80),
        node_port: NodePort::Any,
        domains: domain.split_terminator(' ').map(str::to_owned).collect(),
        ..Exposure::default()
    }
}

fn protected(domain: &str, gateway: Value) -> Exposure {
    Exposure {
        node_port: NodePort::Closed,
        gateway: serde_json::from_value(gateway).unwrap(),
        ..public(domain)
    }
}

fn private(domain: &str) -> Exposure {
    protected(domain, json!({BASIC_AUTH_SECRET: "login"}))
}

fn template(declared: &Value) -> PodTemplateSpec {
    let annotations = (!declared.is_null()).then(|| json!({RELEASE: declared.to_string()}));
    serde_json::from_value(json!({"metadata": {"annotations": annotations}})).unwrap()
}

fn project() -> Cause {
    Cause::Deployment(Request {
        may_open: true,
        ..Request::default()
    })
}

struct App {
    status: Option<Status>,
    objects: Objects,
}

impl App {
    /// As 0.3.0 left it.
    fn earlier(exposure: &Exposure) -> Self {
        let objects =
            Objects::new("shop", Value::Null, Value::Null).with(exposure, true, Some(30080));
        Self {
            status: None,
            objects,
        }
    }

    fn deployed(exposure: &Exposure) -> Self {
        let mut app = Self::earlier(&Exposure::default());
        app.release(Some(exposure), &project());
        app
    }

    fn rewrite(&mut self, exposure: &Exposure) {
        self.objects = self.objects.with(exposure, true, None);
    }

    /// Returns the exposure while the new pods start.
    fn begin(&mut self, declared: Option<&Exposure>, cause: &Cause) -> Exposure {
        let template = template(&json!(declared));
        self.status =
            Some(Status::begin(self.status.as_ref(), &template, cause, &self.objects).unwrap());
        self.reach(Stage::Starting, &[])
    }

    fn reach(&mut self, stage: Stage, others: &[PodTemplateSpec]) -> Exposure {
        let status = self.status.as_mut().unwrap();
        if let Some(step) = status.due(stage.into(), others.iter()) {
            status.observe(&self.objects);
            self.objects = status.objects_at(&step, &self.objects);
            status.reach(step, &self.objects);
        }
        self.objects.exposure()
    }

    /// Returns the exposures before and after the rollout.
    fn release(&mut self, declared: Option<&Exposure>, cause: &Cause) -> [Exposure; 2] {
        [
            self.begin(declared, cause),
            self.reach(Stage::Complete, &[]),
        ]
    }
}

#[test]
fn an_earlier_client_opens_a_project_only_after_its_rollout() {
    // The template is new, or equals the one from before the upgrade.
    for cause in [Cause::Edit, Cause::Rollback] {
        let mut app = App::earlier(&private("a"));
        app.release(Some(&private("a")), &project());
        app.rewrite(&public(""));
        assert_eq!(app.release(None, &cause), [private("a"), public("")]);
        assert_eq!(
            app.release(None, &Cause::Rollback),
            [private("a"), private("a")]
        );
    }
}

#[test]
fn an_earlier_client_without_a_project_changes_domains_but_not_authentication() {
    let mut app = App::deployed(&public("a"));
    app.rewrite(&public("b"));
    assert_eq!(
        app.release(Some(&public("a")), &Cause::Edit),
        [public("b"), public("b")]
    );
    let mut app = App::deployed(&private("a"));
    app.rewrite(&public(""));
    assert_eq!(
        app.release(Some(&private("a")), &Cause::Edit),
        [private("a"), private("a")]
    );
}

#[test]
fn edited_manifests_take_precedence_over_the_annotation() {
    let mut app = App::earlier(&public("edited"));
    assert_eq!(
        app.release(Some(&public("a")), &Cause::Edit)[1],
        public("edited")
    );
}

#[test]
fn restoring_exported_manifests_keeps_authentication_in_any_order() {
    for deployment_is_first in [true, false] {
        let mut app = App::deployed(&private("a"));
        if !deployment_is_first {
            app.rewrite(&public("a"));
        }
        app.begin(Some(&public("a")), &Cause::Rollback);
        app.rewrite(&public("a"));
        assert_eq!(app.reach(Stage::Complete, &[]), private("a"));
    }
}

#[test]
fn a_new_application_waits_for_the_pods_of_a_deleted_one() {
    let mut app = App::earlier(&Exposure::default());
    app.status = Status::begin(
        None,
        &template(&json!(public("a"))),
        &project(),
        &app.objects,
    )
    .ok();
    assert!(!app.reach(Stage::Waiting, &[]).is_reachable());
    for (stage, is_settled) in [(Stage::Replaced, false), (Stage::Complete, true)] {
        assert_eq!(app.reach(stage, &[]), public("a"));
        assert_eq!(app.status.as_ref().unwrap().is_settled(), is_settled);
    }
}

#[test]
fn a_restart_does_not_restore_a_deleted_ingress() {
    let mut app = App::deployed(&private("a"));
    app.objects.ingress = Value::Null;
    let both = app.release(Some(&private("a")), &Cause::Edit);
    assert!(!both.iter().any(Exposure::is_reachable));
    assert_eq!(
        app.release(Some(&public("")), &Cause::Rollback)[1],
        private("a")
    );
}

#[test]
fn authentication_outlasts_a_rollback_to_a_release_without_a_port() {
    let mut app = App::deployed(&private("a"));
    assert_eq!(
        app.release(Some(&Exposure::default()), &Cause::Rollback)[1],
        Exposure::default()
    );
    assert_eq!(
        app.release(Some(&public("")), &Cause::Rollback)[1],
        private("a")
    );
}

#[test]
fn a_restriction_added_with_kubectl_is_neither_deleted_nor_bypassed() {
    for (key, value) in [
        (BASIC_AUTH_SECRET, "mine"),
        (
            "nginx.ingress.kubernetes.io/whitelist-source-range",
            "10.0.0.0/8",
        ),
    ] {
        let mut app = App::deployed(&public("a"));
        annotate(&mut app.objects.ingress, key, Some(value));
        app.begin(Some(&private("a")), &project());
        for next in [public("a"), public(""), Exposure::default(), public("a")] {
            let both = app.release(Some(&next), &project());
            assert!(!both.iter().any(Exposure::has_node_port));
            assert_eq!(app.objects.ingress["metadata"]["annotations"][key], value);
        }
        annotate(&mut app.objects.ingress, key, None);
        assert_eq!(app.release(Some(&public("a")), &project())[1], public("a"));
    }
}

#[test]
fn a_node_port_removed_with_kubectl_returns_only_on_request() {
    for mut app in [App::earlier(&public("")), App::deployed(&public(""))] {
        app.rewrite(&protected("", json!({})));
        for _ in 0..2 {
            assert!(!app.release(Some(&public("")), &project())[1].has_node_port());
        }
        let fixed = Exposure {
            node_port: NodePort::Fixed(30001),
            ..public("")
        };
        app.release(Some(&fixed), &project());
        assert_eq!(app.objects.node_port(), Some(30001));
    }
}

#[test]
fn a_rollback_returns_the_number_of_a_node_port() {
    let mut app = App::earlier(&public(""));
    let limited = protected("a", json!({CLIENT_RATE_LIMIT: "1/s"}));
    assert_eq!(app.begin(Some(&limited), &project()), limited);
    assert_eq!(app.release(None, &Cause::Rollback), [limited, public("")]);
    assert_eq!(app.objects.node_port(), Some(30080));
}

#[test]
fn a_failed_check_protects_the_previous_release_before_its_template_returns() {
    let mut app = App::deployed(&public("a"));
    assert_eq!(
        app.reach(Stage::Started, &[template(&json!(private("a")))]),
        private("a")
    );
}

#[test]
fn the_headers_that_either_release_trusts_are_replaced() {
    let with = |names| protected("a", json!({AUTH_URL: "http://login", AUTH_HEADERS: names}));
    let both = App::deployed(&with("x-user")).release(Some(&with("x-role")), &project());
    assert_eq!(both, [with("x-user,x-role"), with("x-role")]);
}

#[test]
fn an_object_of_another_owner_is_never_written() {
    let objects = Objects::new("shop", Value::Null, json!({"metadata": {"name": "shop"}}));
    let writes = |wanted| objects.writes_to(&objects.with(&wanted, true, None));
    assert_eq!(writes(public("")).unwrap().len(), 1);
    assert!(writes(public("a")).is_err());
}

#[test]
fn a_declaration_that_would_not_protect_is_invalid() {
    for (field, value) in [
        ("nodePort", json!(30080)),
        ("domains", json!([])),
        ("domains", json!(["a b"])),
        ("port", json!(0)),
        ("gatewy", json!({})),
        ("gateway", json!({BASIC_AUTH_SECRET: ""})),
        ("gateway", json!({format!("{BASIC_AUTH_SECRET}t"): "login"})),
        ("gateway", json!({"kubernetes.io/ingress.class": "other"})),
    ] {
        let mut declared = json!(private("a"));
        declared[field] = value;
        assert!(Exposure::of(&template(&declared)).is_err(), "{declared}");
    }
}

#[test]
fn a_protocol_follows_the_pods_that_serve() {
    let server = |protocol| Exposure {
        port: Some(3000),
        protocol,
        ..public("a")
    };
    let (http, grpc) = (Some(HttpProtocol::Http), Some(HttpProtocol::Grpc));
    let mut app = App::deployed(&server(None));
    let plain = app.objects.service["spec"].clone();
    for (before, meanwhile, after) in [(None, http, http), (http, http, grpc), (grpc, None, None)] {
        assert_eq!(app.begin(Some(&server(after)), &project()), server(before));
        assert_eq!(app.reach(Stage::Started, &[]), server(meanwhile));
        assert_eq!(app.reach(Stage::Starting, &[]), server(before));
        assert_eq!(app.reach(Stage::Complete, &[]), server(after));
        assert_eq!(
            app.objects.service["spec"]["ports"][1]["port"],
            json!(after.map(|_| 80))
        );
    }
    assert_eq!(app.objects.service["spec"], plain);
    assert!(app.objects.service["metadata"]["annotations"][HTTP_PORTS].is_null());
}
