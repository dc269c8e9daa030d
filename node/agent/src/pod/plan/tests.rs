//! Pod lifecycles as sequences of events and the expected actions.

use super::*;
use crate::pod::recover::{essentials, recover};
use crate::pod::state::LifecycleEvent;
use crate::pod::status::{StatusContext, status};
use k8s_openapi::api::core::v1::{PodSpec, PodStatus};
use serde_json::{Value, json};

/// A pod, its clock, and what was done last.
struct Story {
    desire: DesiredState,
    observed: Observed,
    second: u64,
    wake: Option<Duration>,
}

impl Story {
    fn of(spec: Value) -> Self {
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        let desire = DesiredState::of(&spec);
        let observed = Observed::new(&desire, Now::at(0));
        Self {
            desire,
            observed,
            second: 0,
            wake: None,
        }
    }

    /// Applies a new spec.
    fn takes(&mut self, spec: Value) {
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        self.desire = DesiredState::of(&spec);
        self.observed.grow(&self.desire);
    }

    fn now(&self) -> Now {
        Now::at(self.second)
    }

    /// Plans, and summarizes each action in a few words.
    fn act(&mut self) -> String {
        let plan = plan(&self.desire, &mut self.observed, Now::at(self.second));
        self.wake = plan.wake;
        let words: Vec<String> = plan
            .actions
            .iter()
            .map(|action| match action {
                Action::SetUp => "setup".into(),
                Action::Start { index, attempt } => format!("start {index}#{attempt}"),
                Action::Abort { index } => format!("abort {index}"),
                Action::Probe { index, kind } => format!("{} {index}", kind.name().to_lowercase()),
                Action::Stop { index, grace, .. } => format!("stop {index} in {}", grace.as_secs()),
                Action::Kill { index } => format!("kill {index}"),
                Action::Resize { index } => format!("resize {index}"),
                Action::Withdraw { at_most } => format!("withdraw in {}", at_most.as_secs()),
                Action::Release => "release".into(),
            })
            .collect();
        words.join(", ")
    }

    fn at(&mut self, second: u64) -> String {
        self.second = second;
        self.act()
    }

    fn hear(&mut self, news: LifecycleEvent) -> String {
        let now = self.now();
        self.observed.apply(&self.desire, news, now);
        self.act()
    }

    fn set_up(&mut self) -> String {
        assert_eq!(self.act(), "setup");
        self.hear(LifecycleEvent::SetUp {
            ip: "10.128.0.2".parse().unwrap(),
        })
    }

    fn started(&mut self, index: usize) -> String {
        self.hear(LifecycleEvent::Started {
            index,
            image_id: "app@sha256:1".into(),
            container_id: "wasmtime://c".into(),
        })
    }

    fn exited(&mut self, index: usize, exit_code: i32) -> String {
        let reason = if exit_code == 0 { "Completed" } else { "Error" };
        self.hear(LifecycleEvent::Exited {
            index,
            exit_code,
            reason: reason.into(),
            message: None,
        })
    }

    fn probed(&mut self, kind: ProbeKind, ok: bool) -> String {
        self.hear(LifecycleEvent::Probed {
            index: 0,
            kind,
            ok: Some(ok),
            seed: 0,
        })
    }

    fn end(&mut self, grace: u64) -> String {
        let now = self.now();
        self.observed
            .end(EndCause::Deleted, Duration::from_secs(grace), now);
        self.act()
    }

    fn status(&self) -> PodStatus {
        let around = StatusContext {
            host_ip: "127.0.0.1".into(),
            ..StatusContext::default()
        };
        status(&self.desire, &self.observed, &around, self.now())
    }

    /// `PHASE ready|unready`, then per container `STATE/RESTARTS`.
    fn shown(&self) -> String {
        let status = self.status();
        let ready = status
            .conditions
            .iter()
            .flatten()
            .any(|c| c.type_ == "Ready" && c.status == "True");
        let mut words = vec![
            status.phase.clone().unwrap(),
            if ready { "ready" } else { "unready" }.into(),
        ];
        for container in status
            .init_container_statuses
            .iter()
            .chain(&status.container_statuses)
            .flatten()
        {
            let state = container.state.as_ref().unwrap();
            let word = if let Some(waiting) = &state.waiting {
                waiting.reason.clone().unwrap()
            } else if let Some(ended) = &state.terminated {
                format!("{}({})", ended.reason.as_deref().unwrap(), ended.exit_code)
            } else {
                "running".into()
            };
            words.push(format!("{word}/{}", container.restart_count));
        }
        words.join(" ")
    }
}

fn one(policy: &str) -> Value {
    json!({"restartPolicy": policy, "containers": [{"name": "c", "image": "app"}]})
}

#[test]
fn a_pod_becomes_ready_in_three_steps() {
    let mut story = Story::of(one("Always"));
    assert_eq!(story.shown(), "Pending unready ContainerCreating/0");
    assert_eq!(story.set_up(), "start 0#0");
    assert_eq!(story.shown(), "Pending unready ContainerCreating/0");
    assert_eq!(story.started(0), "");
    assert_eq!(story.shown(), "Running ready running/0");
    assert_eq!(story.wake, None, "an idle pod needs no timer");
}

#[test]
fn ends_are_followed_by_the_restart_policy() {
    for (policy, code, action, shown) in [
        (
            "Always",
            0,
            "start 0#1",
            "Running unready ContainerCreating/0",
        ),
        (
            "Always",
            3,
            "start 0#1",
            "Running unready ContainerCreating/0",
        ),
        (
            "OnFailure",
            3,
            "start 0#1",
            "Running unready ContainerCreating/0",
        ),
        (
            "OnFailure",
            0,
            "release",
            "Succeeded unready Completed(0)/0",
        ),
        ("Never", 0, "release", "Succeeded unready Completed(0)/0"),
        ("Never", 3, "release", "Failed unready Error(3)/0"),
    ] {
        let mut story = Story::of(one(policy));
        story.set_up();
        story.started(0);
        assert_eq!(story.exited(0, code), action, "{policy} {code}");
        assert_eq!(story.shown(), shown, "{policy} {code}");
        assert_eq!(story.act(), "", "nothing is done twice");
    }
}

#[test]
fn a_crashing_container_waits_longer_each_time() {
    let mut story = Story::of(one("Always"));
    story.set_up();
    story.started(0);
    assert_eq!(story.exited(0, 1), "start 0#1");
    story.started(0);
    assert_eq!(story.exited(0, 2), "");
    // The termination is visible to clients that wait for it.
    assert_eq!(story.shown(), "Running unready Error(2)/1");
    let last = |story: &Story| {
        let status = story.status().container_statuses.unwrap().remove(0);
        status.last_state.unwrap().terminated.unwrap().exit_code
    };
    assert_eq!(
        (last(&story), story.wake),
        (1, Some(Duration::from_secs(2)))
    );
    assert_eq!(story.at(2), "");
    assert_eq!(story.shown(), "Running unready CrashLoopBackOff/1");
    assert_eq!(
        (last(&story), story.wake),
        (2, Some(Duration::from_secs(10)))
    );
    assert_eq!(story.at(9), "");
    assert_eq!(story.at(10), "start 0#2");
    story.started(0);
    story.exited(0, 1);
    assert_eq!(story.at(12), "");
    assert_eq!(story.wake, Some(Duration::from_secs(30)));
}

#[test]
fn a_missing_image_is_an_error_and_then_a_wait() {
    let mut story = Story::of(one("Always"));
    story.set_up();
    let failed = || LifecycleEvent::StartFailed {
        index: 0,
        why: HoldReason::ImagePull,
        message: "no".into(),
    };
    assert_eq!(story.hear(failed()), "");
    assert_eq!(story.shown(), "Pending unready ErrImagePull/0");
    assert_eq!(story.at(3), "");
    assert_eq!(story.shown(), "Pending unready ImagePullBackOff/0");
    assert_eq!(story.at(10), "start 0#0");
    story.hear(failed());
    assert_eq!(story.at(29), "");
    assert_eq!(story.at(30), "start 0#0");
    assert_eq!(story.started(0), "");
    assert_eq!(
        story.shown(),
        "Running ready running/0",
        "a start that failed is no restart"
    );
}

#[test]
fn init_containers_run_one_after_the_other() {
    let mut story = Story::of(json!({
        "initContainers": [{"name": "i"}, {"name": "s", "restartPolicy": "Always"}],
        "containers": [{"name": "a"}, {"name": "b", "ports": [{"containerPort": 81}]}]
    }));
    assert_eq!(story.set_up(), "start 0#0");
    assert_eq!(story.shown().matches("PodInitializing").count(), 4);
    assert_eq!(story.started(0), "");
    assert_eq!(
        story.shown(),
        "Pending unready running/0 PodInitializing/0 PodInitializing/0 PodInitializing/0"
    );
    assert_eq!(story.exited(0, 0), "start 1#0");
    assert_eq!(story.started(1), "start 2#0, start 3#0");
    story.started(2);
    story.started(3);
    assert_eq!(
        story.shown(),
        "Running ready Completed(0)/0 running/0 running/0 running/0"
    );
    assert_eq!(story.end(30), "withdraw in 5");
    assert_eq!(
        story.hear(LifecycleEvent::Withdrawn),
        "stop 2 in 30, stop 3 in 30"
    );
    assert_eq!(story.exited(2, 0), "");
    assert_eq!(
        story.exited(3, 0),
        "stop 1 in 30",
        "the sidecar outlives them"
    );
    assert_eq!(story.exited(1, 0), "release");
    assert_eq!(
        story.shown(),
        "Succeeded unready Completed(0)/0 Completed(0)/0 Completed(0)/0 Completed(0)/0"
    );
}

#[test]
fn sidecars_hold_nobody_up_and_end_in_turn() {
    let mut story = Story::of(json!({"restartPolicy": "OnFailure",
        "initContainers": [{"name": "x", "restartPolicy": "Always"},
            {"name": "y", "restartPolicy": "Always"}, {"name": "z", "restartPolicy": "Always"}],
        "containers": [{"name": "a"}, {"name": "b"}]}));
    story.set_up();
    for index in 0..5 {
        story.started(index);
    }
    assert_eq!(story.exited(1, 2), "start 1#1");
    story.started(1);
    assert_eq!(story.exited(1, 2), "", "it crashes and has to wait");
    assert_eq!(story.exited(4, 1), "start 4#1", "others need not");
    story.started(4);
    story.exited(4, 0);
    assert_eq!(story.exited(3, 0), "stop 2 in 30");
    assert_eq!(story.exited(2, 143), "stop 0 in 30");
    assert_eq!(story.exited(0, 143), "release");
    assert_eq!(
        story.shown(),
        "Succeeded unready Error(143)/0 Error(2)/1 Error(143)/0 Completed(0)/0 Completed(0)/1",
        "nothing waits any more"
    );
}

#[test]
fn a_failed_init_container_ends_or_retries_the_pod() {
    let spec = |policy: &str| json!({"restartPolicy": policy, "initContainers": [{"name": "i"}], "containers": [{"name": "c"}]});
    for (policy, action, phase) in [
        ("Never", "release", "Failed"),
        ("Always", "start 0#1", "Pending"),
        ("OnFailure", "start 0#1", "Pending"),
    ] {
        let mut story = Story::of(spec(policy));
        story.set_up();
        story.started(0);
        assert_eq!(story.exited(0, 1), action, "{policy}");
        assert_eq!(story.status().phase.as_deref(), Some(phase), "{policy}");
    }
}

#[test]
fn probes_gate_readiness_and_restart_what_is_stuck() {
    let mut story = Story::of(json!({"containers": [{"name": "c",
        "startupProbe": {"httpGet": {"port": 80}, "periodSeconds": 1, "failureThreshold": 30},
        "readinessProbe": {"httpGet": {"port": 80}, "periodSeconds": 5},
        "livenessProbe": {"httpGet": {"port": 80}, "initialDelaySeconds": 4, "failureThreshold": 2, "terminationGracePeriodSeconds": 5}}]}));
    story.set_up();
    assert_eq!(story.started(0), "startup 0");
    assert_eq!(story.shown(), "Running unready running/0");
    assert_eq!(story.probed(ProbeKind::Startup, false), "");
    assert_eq!(story.at(1), "startup 0");
    assert_eq!(story.probed(ProbeKind::Startup, true), "readiness 0");
    assert_eq!(story.probed(ProbeKind::Readiness, true), "");
    assert_eq!(story.shown(), "Running ready running/0");
    assert_eq!(story.at(4), "liveness 0");
    assert_eq!(story.probed(ProbeKind::Liveness, false), "");
    assert_eq!(story.at(6), "readiness 0");
    assert_eq!(story.at(14), "liveness 0");
    assert_eq!(story.probed(ProbeKind::Liveness, false), "stop 0 in 5");
    assert_eq!(story.exited(0, 137), "start 0#1");
}

#[test]
fn deletion_serves_on_until_services_let_go() {
    let mut story = Story::of(one("Always"));
    story.set_up();
    story.started(0);
    assert_eq!(story.end(4), "withdraw in 2");
    assert_eq!(story.shown(), "Running ready running/0");
    story.second = 1;
    assert_eq!(story.hear(LifecycleEvent::Withdrawn), "stop 0 in 3");
    assert_eq!(story.exited(0, 143), "release");
    assert_eq!(story.shown(), "Failed unready Error(143)/0");
    assert_eq!(story.hear(LifecycleEvent::Released), "");
}

#[test]
fn deletion_takes_what_it_finds() {
    let mut immediate = Story::of(one("Always"));
    immediate.set_up();
    immediate.started(0);
    assert_eq!(immediate.end(0), "stop 0 in 0");

    let mut shortened = Story::of(one("Always"));
    shortened.set_up();
    shortened.started(0);
    assert_eq!(shortened.end(30), "withdraw in 5");
    assert_eq!(
        shortened.end(0),
        "stop 0 in 0",
        "a second deletion may be harsher"
    );

    let mut starting = Story::of(one("Always"));
    starting.set_up();
    assert_eq!(starting.end(30), "abort 0, release");

    let mut fresh = Story::of(one("Always"));
    assert_eq!(fresh.end(30), "release");
    assert_eq!(fresh.shown(), "Failed unready ContainerCreating/0");
}

#[test]
fn a_deadline_ends_the_pod_as_failed() {
    let mut spec = one("OnFailure");
    spec["activeDeadlineSeconds"] = json!(60);
    let mut story = Story::of(spec);
    story.set_up();
    story.started(0);
    assert_eq!(story.wake, Some(Duration::from_secs(60)));
    assert_eq!(story.at(60), "withdraw in 5");
    assert_eq!(story.hear(LifecycleEvent::Withdrawn), "stop 0 in 30");
    assert_eq!(story.exited(0, 0), "release");
    assert_eq!(story.status().phase.as_deref(), Some("Failed"));
    assert_eq!(story.status().reason.as_deref(), Some("DeadlineExceeded"));
}

#[test]
fn after_a_restart_of_the_agent_pods_go_on() {
    let running = json!({"running": {"startedAt": "2026-11-23T10:00:00Z"}});
    let ended = |code: i32| json!({"terminated": {"exitCode": code, "reason": "Error"}});
    for (policy, state, action, shown) in [
        (
            "Always",
            running.clone(),
            "setup",
            "Running unready ContainerCreating/2",
        ),
        (
            "Never",
            running.clone(),
            "setup",
            "Running unready ContainerCreating/2",
        ),
        (
            "OnFailure",
            running,
            "setup",
            "Running unready ContainerCreating/2",
        ),
        (
            "Always",
            ended(1),
            "setup",
            "Running unready ContainerCreating/2",
        ),
        ("Never", ended(1), "release", "Failed unready Error(1)/2"),
        (
            "OnFailure",
            ended(0),
            "release",
            "Succeeded unready Error(0)/2",
        ),
    ] {
        let mut story = Story::of(one(policy));
        let old: PodStatus = serde_json::from_value(json!({"phase": "Running", "containerStatuses": [
            {"name": "c", "image": "app", "imageID": "app@sha256:1", "ready": true, "restartCount": 2, "state": state}]}))
        .unwrap();
        story.observed = recover(&story.desire, &essentials(&old), story.now());
        // An interruption is not a failure, and counts only where every exit does.
        let restarts = if policy == "Always" { 3 } else { 2 };
        assert_eq!(story.act(), action, "{policy} {state}");
        assert_eq!(story.shown(), shown, "{policy} {state}");
        if action == "setup" {
            assert_eq!(
                story.hear(LifecycleEvent::SetUp {
                    ip: "10.128.0.2".parse().unwrap()
                }),
                format!("start 0#{restarts}")
            );
            story.started(0);
            assert_eq!(story.shown(), format!("Running ready running/{restarts}"));
        }
    }
}

#[test]
fn agent_restarts_do_not_count_against_a_job_but_its_failures_do() {
    let mut story = Story::of(json!({"restartPolicy": "OnFailure",
        "initContainers": [{"name": "i"}], "containers": [{"name": "c"}]}));
    for _ in 0..3 {
        assert_eq!(story.set_up(), "start 0#0");
        story.started(0);
        assert_eq!(story.exited(0, 0), "start 1#0");
        story.started(1);
        // Twice: the second restart comes before any container has started.
        for _ in 0..2 {
            story.observed = recover(&story.desire, &story.status(), story.now());
        }
    }
    story.set_up();
    story.started(0);
    story.exited(0, 0);
    story.started(1);
    assert_eq!(story.exited(1, 1), "start 1#1");
}

#[test]
fn after_a_restart_of_the_agent_sidecars_wait_for_their_turn() {
    let mut story = Story::of(json!({
        "initContainers": [{"name": "i"}, {"name": "x", "restartPolicy": "Always"},
            {"name": "y", "restartPolicy": "Always"}],
        "containers": [{"name": "c"}]}));
    let was = |name: &str, state: Value| json!({"name": name, "image": "app", "imageID": "app@sha256:1", "ready": true, "restartCount": 0, "state": state});
    let running = json!({"running": {"startedAt": "2026-11-23T10:00:00Z"}});
    let old: PodStatus = serde_json::from_value(json!({
        "initContainerStatuses": [
            was("i", json!({"terminated": {"exitCode": 0, "reason": "Completed"}})),
            was("x", running.clone()), was("y", running.clone())],
        "containerStatuses": [was("c", running)]}))
    .unwrap();
    story.observed = recover(&story.desire, &old, story.now());
    assert_eq!(story.set_up(), "start 0#1");
    story.started(0);
    assert_eq!(story.exited(0, 0), "start 1#1");
    assert_eq!(story.started(1), "start 2#1");
    assert_eq!(story.started(2), "start 3#1");
}

#[test]
fn conditions_keep_their_times_until_they_change() {
    let mut story = Story::of(one("Always"));
    story.set_up();
    story.started(0);
    let before = story.status();
    story.second = 50;
    let around = StatusContext {
        conditions: before.conditions.clone().unwrap(),
        ..StatusContext::default()
    };
    let after = status(&story.desire, &story.observed, &around, story.now());
    assert_eq!(before.conditions, after.conditions);
    let around = StatusContext {
        readiness_gates: vec!["shop/open".into()],
        ..around
    };
    let gated = status(&story.desire, &story.observed, &around, story.now());
    let ready = gated
        .conditions
        .unwrap()
        .into_iter()
        .find(|c| c.type_ == "Ready")
        .unwrap();
    assert_eq!(
        (ready.status.as_str(), ready.reason.as_deref()),
        ("False", Some("ReadinessGatesNotReady"))
    );
}

#[test]
fn whoever_looks_for_a_fault_joins_and_leaves_without_a_trace() {
    let spec = |added: Value| {
        json!({"restartPolicy": "Never", "initContainers": [{"name": "i"}],
            "containers": [{"name": "c"}], "ephemeralContainers": added})
    };
    let mut story = Story::of(spec(json!([])));
    assert_eq!(story.set_up(), "start 0#0");
    story.started(0);
    story.takes(spec(json!([{"name": "debug"}])));
    assert_eq!(story.act(), "start 2#0", "also beside init containers");
    story.started(2);
    assert_eq!(story.exited(0, 0), "start 1#0");
    story.started(1);
    let status = story.status();
    let debug = &status.ephemeral_container_statuses.unwrap()[0];
    assert!(debug.state.as_ref().unwrap().running.is_some() && !debug.ready);
    assert_eq!(
        story.shown(),
        "Running ready Completed(0)/0 running/0",
        "the pod does not depend on it"
    );
    assert_eq!(story.exited(2, 3), "", "it is never started again");
    story.takes(spec(json!([{"name": "debug"}, {"name": "more"}])));
    assert_eq!(story.act(), "start 3#0");
    story.started(3);
    assert_eq!(story.exited(1, 0), "stop 3 in 30", "and holds nobody up");
    assert_eq!(story.exited(3, 143), "release");
    assert_eq!(story.status().phase.as_deref(), Some("Succeeded"));
}

#[test]
fn another_image_replaces_what_runs_or_waits() {
    let spec = |image: &str| json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": image}]});
    let mut story = Story::of(spec("v1"));
    story.set_up();
    story.hear(LifecycleEvent::StartFailed {
        index: 0,
        why: HoldReason::ImagePull,
        message: "no".into(),
    });
    story.takes(spec("v2"));
    assert_eq!(story.act(), "start 0#0", "the new image has not failed");
    story.takes(spec("v3"));
    assert_eq!(story.act(), "abort 0, start 0#0");
    story.started(0);
    story.takes(spec("v4"));
    assert_eq!(story.act(), "stop 0 in 30");
    assert_eq!(
        story.exited(0, 143),
        "start 0#1",
        "whatever the policy says"
    );
    story.started(0);
    assert_eq!(story.exited(0, 0), "release");
}

#[test]
fn resources_change_in_place_unless_the_policy_wants_a_restart() {
    let spec = |memory: &str, policy: &str| {
        json!({"containers": [{"name": "c", "resources": {"limits": {"memory": memory}},
            "resizePolicy": [{"resourceName": "memory", "restartPolicy": policy}]}]})
    };
    let limit = |story: &Story| {
        let status = story.status().container_statuses.unwrap().remove(0);
        status.resources.unwrap().limits.unwrap()["memory"]
            .0
            .clone()
    };
    let in_progress = |story: &Story| {
        let conditions = story.status().conditions.unwrap();
        let found = conditions
            .into_iter()
            .find(|c| c.type_ == "PodResizeInProgress");
        found.map(|condition| condition.message.unwrap_or_default())
    };
    let mut story = Story::of(spec("1Gi", "NotRequired"));
    story.set_up();
    story.started(0);
    story.takes(spec("2Gi", "NotRequired"));
    assert_eq!(story.act(), "resize 0");
    assert_eq!(
        (limit(&story).as_str(), in_progress(&story)),
        ("1Gi", Some(String::new()))
    );
    let resized = |story: &Story, outcome| LifecycleEvent::Resized {
        index: 0,
        resources: story.desire.containers[0].resources.clone(),
        outcome,
    };
    let news = resized(&story, Err("it holds more".into()));
    assert_eq!(story.hear(news), "");
    assert_eq!(in_progress(&story).as_deref(), Some("it holds more"));
    assert_eq!(story.at(5), "resize 0");
    let news = resized(&story, Ok(()));
    assert_eq!(story.hear(news), "");
    assert_eq!((limit(&story).as_str(), in_progress(&story)), ("2Gi", None));
    story.takes(spec("3Gi", "RestartContainer"));
    assert_eq!(story.act(), "stop 0 in 30");
    assert_eq!(story.exited(0, 143), "start 0#1");
    story.started(0);
    assert_eq!((limit(&story).as_str(), in_progress(&story)), ("3Gi", None));
}

#[test]
fn a_rule_may_begin_the_whole_pod_anew() {
    let rule = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [88]}}]);
    let mut story = Story::of(json!({"restartPolicy": "Never",
        "initContainers": [{"name": "i"}],
        "containers": [{"name": "a"}, {"name": "b", "restartPolicyRules": rule}]}));
    story.set_up();
    story.started(0);
    assert_eq!(story.exited(0, 0), "start 1#0, start 2#0");
    story.started(1);
    story.started(2);
    assert_eq!(story.exited(2, 88), "stop 1 in 30");
    assert_eq!(story.exited(1, 143), "start 0#1");
    story.started(0);
    assert_eq!(story.exited(0, 0), "start 1#1, start 2#1");
    story.started(1);
    story.started(2);
    story.exited(2, 88);
    assert_eq!(story.exited(1, 143), "start 0#2");
    story.started(0);
    assert_eq!(
        story.exited(0, 0),
        "start 1#2",
        "who asks again and again has to wait"
    );
    assert_eq!(story.at(10), "start 2#2");
}

#[test]
fn a_deadline_may_come_later_and_outlives_the_agent() {
    let mut spec = one("Always");
    spec["activeDeadlineSeconds"] = json!(60);
    let mut story = Story::of(spec.clone());
    story.set_up();
    story.started(0);
    spec["activeDeadlineSeconds"] = json!(30);
    story.takes(spec.clone());
    story.act();
    assert_eq!(story.wake, Some(Duration::from_secs(30)));
    let old: PodStatus = serde_json::from_value(json!({"startTime": Now::at(0).wall})).unwrap();
    story.second = 20;
    story.observed = recover(&story.desire, &old, story.now());
    story.set_up();
    story.started(0);
    assert_eq!(story.wake, Some(Duration::from_secs(30)));
    assert_eq!(story.at(30), "withdraw in 5");
}

#[test]
fn less_patience_ends_what_is_being_stopped() {
    let mut story = Story::of(one("Always"));
    story.set_up();
    story.started(0);
    story.end(60);
    assert_eq!(story.hear(LifecycleEvent::Withdrawn), "stop 0 in 60");
    story.second = 10;
    assert_eq!(story.end(0), "");
    assert_eq!(story.at(13), "kill 0");
    assert_eq!(story.at(14), "");
    assert_eq!(story.exited(0, 137), "release");
}

#[test]
fn who_is_ended_by_the_node_is_said_to_be() {
    for (cause, reason) in [
        (EndCause::Evicted("no memory".into()), "Evicted"),
        (EndCause::Shutdown, "Terminated"),
    ] {
        let mut story = Story::of(one("Always"));
        story.set_up();
        story.started(0);
        let now = story.now();
        story.observed.end(cause, Duration::ZERO, now);
        assert_eq!(story.act(), "stop 0 in 0");
        assert_eq!(story.exited(0, 137), "release");
        story.end(30);
        let status = story.status();
        assert_eq!(status.phase.as_deref(), Some("Failed"));
        assert_eq!(status.reason.as_deref(), Some(reason), "also when deleted");
        let disruption = status.conditions.unwrap().pop().unwrap();
        assert_eq!(
            (disruption.type_.as_str(), disruption.reason.as_deref()),
            ("DisruptionTarget", Some("TerminationByKubelet"))
        );
    }
}

#[test]
fn who_is_turned_away_is_said_to_be_and_not_to_wait_for_containers() {
    let mut story = Story::of(one("Always"));
    let (cause, now) = (EndCause::Evicted("no room".into()), story.now());
    story.observed.end(cause, Duration::ZERO, now);
    assert_eq!(story.act(), "release");
    let status = story.status();
    assert_eq!(status.phase.as_deref(), Some("Failed"));
    assert_eq!(status.reason.as_deref(), Some("Evicted"));
    assert_eq!(status.container_statuses, None);
}
