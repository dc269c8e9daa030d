//! Probes and crashes.

use super::general::ago;
use super::*;

impl Facts {
    fn container(&mut self, ready: bool, exit: &Value) -> &mut Self {
        let status = json!([{"name": "c", "ready": ready, "state": {"running": {}}, "lastState": {"terminated": exit}}]);
        let pod = &mut self.objects.by_kind.get_mut("Pod").unwrap()[0];
        pod.status.container_statuses = euston_json::from_value(&status).unwrap();
        self
    }

    fn exited(&mut self, age: i64, code: i32, reason: &str, message: &str) -> &mut Self {
        self.container(true, &json!({"finishedAt": ago(age), "exitCode": code, "reason": reason, "message": message}))
    }

    fn probe(&mut self, kind: &str, age: i64) {
        let event = json!({"reason": "Unhealthy", "message": format!("{kind} probe failed"), "firstTimestamp": ago(age)});
        self.candidates.push(Candidate {
            warnings: vec![euston_json::from_value(&event).unwrap()],
            ..Candidate::default()
        });
    }
}

/// For a user who may list everything except `denied`.
fn messages(facts: &Facts, denied: &str) -> String {
    let scope = Scope {
        namespace: Some("team"),
        application: Some("Deployment/shop"),
        may_list: &|_, resource, _| resource != denied,
    };
    let report = scope.report(&survey(facts, None));
    assert!(report.healthy);
    report.problems.into_iter().map(|one| one.message).collect()
}

#[test]
fn a_probe_is_quoted_while_its_failure_has_an_effect() {
    let unready: fn(&mut Facts) = |f| f.container(false, &Value::Null).probe("Readiness", 5);
    check(|facts| messages(facts, "events"), &[(unready, "")]);
    #[rustfmt::skip]
    check(|facts| messages(facts, ""), &[
        (unready, "pod s1: Readiness probe failed"),
        (|f| f.container(false, &Value::Null).probe("Startup", 5), "pod s1: Startup probe failed"),
        (|f| f.container(false, &Value::Null).probe("Readiness", 700), ""),
        (|f| f.container(true, &Value::Null).probe("Readiness", 5), ""),
        (|f| f.container(true, &Value::Null).probe("Liveness", 5), ""),
        (|f| f.exited(4, 0, "Completed", "").probe("Liveness", 5), "pod s1: Liveness probe failed"),
    ]);
}

#[test]
fn a_recent_crash_is_reported_with_its_cause() {
    #[rustfmt::skip]
    check(|facts| messages(facts, "").replace("pod s1: c exited 9s ago with code", ""), &[
        (|f| _ = f.exited(9, 2, "Error", "up\npanic: boom\n\ngoroutine 7 [running]:\n"), "2 (Error): panic: boom"),
        (|f| _ = f.exited(9, 1, "Error", "thread 'a' panicked at a.rs:1:\nboom\nnote"), "1 (Error): thread 'a' panicked at a.rs:1: boom"),
        (|f| _ = f.exited(9, 1, "Error", "Traceback\nKeyError: 1\n"), "1 (Error): KeyError: 1"),
        (|f| _ = f.exited(9, 137, "OOMKilled", ""), "137 (OOMKilled)"),
        (|f| _ = f.exited(9, 137, "ContainerStatusUnknown", ""), ""),
        (|f| _ = f.exited(700, 2, "Error", ""), ""),
    ]);
}
