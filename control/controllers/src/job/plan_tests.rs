//! Table-driven tests of Job plans.

use std::time::Duration;

use super::plan::plan;
use super::testing::{job, pod, told};
use crate::pods::tests::at;

/// A time in seconds at which all back-offs have expired.
const LATER: i64 = 1000;

fn check_at(second: i64, cases: &[(&str, &[&str], &str)]) {
    for (words, pods, expect) in cases {
        let pods: Vec<_> = pods.iter().map(|words| pod(words)).collect();
        let plan = plan(&job(words), &pods, None, at(second));
        assert_eq!(
            told(&plan),
            *expect,
            "{words} {pods:?}",
            pods = pods.iter().map(|p| &p.metadata.name).collect::<Vec<_>>()
        );
    }
}

#[test]
fn pods_are_created_until_enough_have_succeeded() {
    check_at(
        LATER,
        &[
            ("", &[], "+1"),
            ("completions=5 parallelism=3", &[], "+3"),
            ("completions=2 parallelism=3", &[], "+2"),
            ("completions=5 parallelism=3", &["a run"], "+2"),
            ("completions=5 parallelism=3 .succeeded=4", &[], "+1 ok=4"),
            (
                "completions=5 parallelism=3 .succeeded=4",
                &["a run"],
                "ok=4",
            ),
            ("completions=5 parallelism=0", &[], ""),
            ("completions=5 parallelism=0", &["a run"], "discard:a"),
            (
                "completions=5 parallelism=1",
                &["a run ready", "b run"],
                "discard:b",
            ),
            ("endless parallelism=2", &[], "+2"),
            ("endless parallelism=2 .succeeded=1", &["a run"], "ok=1"),
            (
                "endless parallelism=2 .succeeded=1",
                &["a run", "b run", "c run"],
                "ok=1",
            ),
            (
                "endless parallelism=2 .succeeded=1",
                &[],
                "ok=1 SuccessCriteriaMet(CompletionsReached) Complete(CompletionsReached)",
            ),
            (
                "completions=0",
                &[],
                "SuccessCriteriaMet(CompletionsReached) Complete(CompletionsReached)",
            ),
            (
                "completions=0 .new suspend",
                &[],
                "SuccessCriteriaMet(CompletionsReached) Complete(CompletionsReached)",
            ),
            ("completions=1 leaving", &[], ""),
            ("completions=1 leaving", &["a run"], "go:a"),
        ],
    );
}

#[test]
fn enormous_numbers_are_worked_off_in_bursts() {
    for words in [
        "completions=2147483647 parallelism=2147483647",
        "completions=2147483647 parallelism=100000 indexed",
        "endless parallelism=2147483647",
    ] {
        let plan = plan(&job(words), &[], None, at(LATER));
        assert_eq!(plan.create.len(), 500, "{words}");
    }
    let many: Vec<_> = (0..1200).map(|i| pod(&format!("p{i:04} ok"))).collect();
    let first = plan(
        &job("completions=1200 parallelism=1200"),
        &many,
        None,
        at(LATER),
    );
    assert_eq!(first.let_go.len(), 500);
    assert_eq!(
        first
            .status
            .uncounted_terminated_pods
            .unwrap()
            .succeeded
            .unwrap()
            .len(),
        500
    );
}

#[test]
fn each_pod_is_named_then_let_go_then_counted() {
    check_at(
        LATER,
        &[
            // The pod has just succeeded.
            ("completions=2", &["a ok"], "+1 go:a named:a"),
            // A crash left the UID recorded and the finalizer in place. It is not recorded twice or
            // counted yet.
            ("completions=2 .named=a", &["a ok"], "+1 go:a named:a"),
            // The finalizer is off.
            ("completions=2 .named=a", &["a ok free"], "+1 ok=1"),
            // The pod is gone altogether.
            ("completions=2 .named=a", &[], "+1 ok=1"),
            ("completions=2 .succeeded=1", &["a ok free"], "+1 ok=1"),
            (
                "completions=3 parallelism=3 .named=a,b",
                &["a ok free", "b ok"],
                "+1 go:b named:b ok=1",
            ),
            ("", &["a bad"], "+1 go:a failed-named:a"),
            ("  .failed-named=a", &["a bad free"], "+1 bad=1"),
            // A pod recorded as failed while terminating stays failed, even if it then succeeds.
            (
                " .failed-named=a",
                &["a ok dying"],
                "+1 go:a failed-named:a",
            ),
            ("", &["a run dying"], "+1 go:a failed-named:a"),
            ("", &["a run dying free"], "+1"),
        ],
    );
}

#[test]
fn the_end_is_announced_and_then_declared() {
    check_at(
        LATER,
        &[
            (
                "",
                &["a ok"],
                "go:a named:a SuccessCriteriaMet(CompletionsReached)",
            ),
            (
                ".named=a .is=SuccessCriteriaMet",
                &["a ok free"],
                "ok=1 SuccessCriteriaMet(Why) Complete(Why)",
            ),
            (
                ".named=a .is=SuccessCriteriaMet",
                &["a ok"],
                "go:a named:a SuccessCriteriaMet(Why)",
            ),
            (
                "backoffLimit=0",
                &["a bad"],
                "go:a failed-named:a FailureTarget(BackoffLimitExceeded)",
            ),
            (
                "backoffLimit=0 .failed-named=a",
                &["a bad free"],
                "bad=1 FailureTarget(BackoffLimitExceeded) Failed(BackoffLimitExceeded)",
            ),
            (
                "backoffLimit=1 .failed=1",
                &["a bad"],
                "go:a failed-named:a bad=1 FailureTarget(BackoffLimitExceeded)",
            ),
            (
                "backoffLimit=0 parallelism=2 completions=2",
                &["a bad", "b run"],
                "stop:b go:a failed-named:a FailureTarget(BackoffLimitExceeded)",
            ),
            // The Job is not finished while pods are terminating.
            (
                ".is=FailureTarget",
                &["b run dying"],
                "go:b failed-named:b FailureTarget(Why)",
            ),
            (
                ".is=FailureTarget .failed-named=b",
                &["b run dying free"],
                "bad=1 FailureTarget(Why)",
            ),
            (
                ".is=FailureTarget .failed=1",
                &[],
                "bad=1 FailureTarget(Why) Failed(Why)",
            ),
            // A decided outcome is final.
            (
                ".is=FailureTarget",
                &["a ok"],
                "go:a named:a FailureTarget(Why)",
            ),
            (
                ".is=SuccessCriteriaMet backoffLimit=0",
                &["a bad"],
                "go:a failed-named:a SuccessCriteriaMet(Why)",
            ),
        ],
    );
}

#[test]
fn containers_that_start_again_count_as_failures() {
    check_at(
        LATER,
        &[
            ("onfailure backoffLimit=3", &["a run restarts=2"], ""),
            (
                "onfailure backoffLimit=3",
                &["a run restarts=3"],
                "stop:a FailureTarget(BackoffLimitExceeded)",
            ),
            ("onfailure backoffLimit=0", &["a run restarts=0"], ""),
            (
                "onfailure backoffLimit=0",
                &["a run restarts=1"],
                "stop:a FailureTarget(BackoffLimitExceeded)",
            ),
            ("backoffLimit=3", &["a run restarts=9"], ""),
            (
                "onfailure backoffLimit=3 parallelism=2 completions=2",
                &["a run restarts=2", "b run restarts=1"],
                "stop:a,b FailureTarget(BackoffLimitExceeded)",
            ),
        ],
    );
}

#[test]
fn a_pod_that_failed_is_replaced_after_a_pause() {
    check_at(
        3,
        &[
            ("", &["a bad"], "go:a failed-named:a next=7"),
            (".failed=1", &["a bad free"], "bad=1 next=7"),
            (
                ".failed=2",
                &["a bad free", "b bad free at=1"],
                "bad=2 next=18",
            ),
            (
                "completions=2 .succeeded=1",
                &["a bad free", "b ok free at=1"],
                "+1 ok=1",
            ),
            // The back-off does not affect running pods.
            (
                "completions=2 parallelism=2",
                &["a bad", "b run"],
                "go:a failed-named:a next=7",
            ),
        ],
    );
}

#[test]
fn time_runs_out_but_not_while_suspended() {
    check_at(
        30,
        &[
            ("activeDeadlineSeconds=40", &["a run"], "next=11"),
            ("activeDeadlineSeconds=40 .new", &["a run"], "next=41"),
            (
                "activeDeadlineSeconds=29",
                &["a run"],
                "stop:a FailureTarget(DeadlineExceeded)",
            ),
            (
                "activeDeadlineSeconds=0",
                &[],
                "FailureTarget(DeadlineExceeded) Failed(DeadlineExceeded)",
            ),
            (
                "activeDeadlineSeconds=9223372036854775807",
                &["a run"],
                "next=9223372036854775777",
            ),
            (
                "activeDeadlineSeconds=1 suspend",
                &["a run"],
                "discard:a Suspended(JobSuspended)",
            ),
            (
                "activeDeadlineSeconds=1 suspend .is=Suspended",
                &[],
                "Suspended(Why)",
            ),
        ],
    );
    let resumed = plan(
        &job("activeDeadlineSeconds=40 .is=Suspended"),
        &[],
        None,
        at(500),
    );
    assert_eq!(told(&resumed), "+1 !Suspended(JobResumed) next=41");
    assert_eq!(resumed.status.start_time.map(|time| time.0), Some(at(500)));
    let suspended = plan(&job("suspend"), &[], None, at(500));
    assert_eq!(suspended.status.start_time, None);
}

#[test]
fn every_index_gets_a_pod_and_only_one() {
    check_at(
        LATER,
        &[
            ("indexed completions=3 parallelism=3", &[], "+[0,1,2]"),
            (
                "indexed completions=5 parallelism=2 .completedIndexes=0,2",
                &[],
                "+[1,3] ok=2 done:0,2",
            ),
            (
                "indexed completions=5 parallelism=2",
                &["a run i=1"],
                "+[0]",
            ),
            (
                "indexed completions=3 parallelism=3",
                &["a run i=0", "b run i=0 ready", "c run i=1"],
                "discard:a",
            ),
            (
                "indexed completions=3 parallelism=3",
                &["a run", "b run i=7", "c run i=1"],
                "discard:a,b",
            ),
            (
                "indexed completions=3 parallelism=3",
                &["a ok i=1"],
                "+[0,2] go:a ok=1 done:1",
            ),
            // The index set prevents double counting after a crash.
            (
                "indexed completions=3 parallelism=3 .completedIndexes=1",
                &["a ok i=1"],
                "+[0,2] go:a ok=1 done:1",
            ),
            (
                "indexed completions=3 parallelism=3",
                &["a bad i=1"],
                "+[0,1,2] go:a failed-named:a",
            ),
            // After `completions` shrinks, indexes out of range are dropped.
            (
                "indexed completions=2 parallelism=2 .completedIndexes=0,5",
                &["a ok i=4"],
                "+[1] go:a ok=1 done:0",
            ),
            (
                "indexed completions=2 parallelism=2",
                &["a ok i=0", "b ok i=1"],
                "go:a,b ok=2 done:0,1 SuccessCriteriaMet(CompletionsReached)",
            ),
        ],
    );
}

#[test]
fn indexes_fail_on_their_own() {
    let limits =
        "indexed completions=3 parallelism=3 backoffLimitPerIndex=1 backoffLimit=2147483647";
    let check = |second: i64, more: &str, pods: &[&str], expect: &str| {
        check_at(second, &[(&format!("{limits} {more}"), pods, expect)]);
    };
    // The failed pod stays until its replacement has inherited the failure count.
    check(5, "", &["a bad i=0", "b run i=1", "c run i=2"], "next=5");
    check(LATER, "", &["a bad i=0", "b run i=1", "c run i=2"], "+[0]");
    check(
        LATER,
        "",
        &["a bad i=0", "d run i=0 before=1", "b run i=1", "c run i=2"],
        "go:a failed-named:a",
    );
    check(
        5,
        "",
        &["d bad i=0 before=1", "b run i=1", "c run i=2"],
        "go:d failed-named:d lost:0",
    );
    check(
        LATER,
        ".failedIndexes=0",
        &["b ok i=1", "c ok i=2"],
        "go:b,c ok=2 done:1,2 lost:0 FailureTarget(FailedIndexes)",
    );
    check(
        LATER,
        ".failedIndexes=0 maxFailedIndexes=0",
        &["c run i=2"],
        "stop:c lost:0 FailureTarget(MaxFailedIndexesExceeded)",
    );
    check(
        LATER,
        ".failedIndexes=0 maxFailedIndexes=1",
        &["b run i=1", "c run i=2"],
        "lost:0",
    );
    // Pods that are stopped because the Job is over count as failed, their indexes do not.
    for decided in ["FailureTarget", "SuccessCriteriaMet"] {
        let is = format!(".failedIndexes=0 .is={decided}");
        let pods = ["b bad dying i=1 before=1", "c run dying i=2 before=1"];
        let job = job(&format!("{limits} {is}"));
        let plan = plan(&job, &pods.map(pod), None, at(LATER));
        assert_eq!(plan.status.failed_indexes.as_deref(), Some("0"), "{is}");
    }
    check(
        LATER,
        "policy=FailIndex:42",
        &["a bad=42 i=0", "b run i=1", "c run i=2"],
        "go:a failed-named:a lost:0",
    );
    check(
        LATER,
        "policy=Ignore:42",
        &["a bad=42 i=0 before=1", "b run i=1", "c run i=2"],
        "+[0]",
    );
    let ignored = job(&format!("{limits} policy=Ignore:42"));
    for (pod_words, expect) in [
        ("a bad=42 i=0 before=1", (1, 1)),
        ("a bad=7 i=0 ignored=3", (1, 3)),
    ] {
        let pods = [pod(pod_words), pod("b run i=1"), pod("c run i=2")];
        let plan = plan(&ignored, &pods, None, at(LATER));
        assert_eq!(plan.create[0].failures, Some(expect), "{pod_words}");
    }
}

#[test]
fn policies_decide_what_a_failure_means() {
    check_at(
        LATER,
        &[
            (
                "policy=FailJob:42",
                &["a bad=42"],
                "go:a failed-named:a FailureTarget(PodFailurePolicy)",
            ),
            ("policy=FailJob:42", &["a bad=41"], "+1 go:a failed-named:a"),
            ("policy=Ignore backoffLimit=0", &["a disrupted"], "+1 go:a"),
            (
                "policy=Ignore backoffLimit=0",
                &["a bad"],
                "go:a failed-named:a FailureTarget(BackoffLimitExceeded)",
            ),
            (
                "indexed completions=3 parallelism=3 enough=1",
                &["a run i=0", "b ok i=1"],
                "stop:a go:b ok=1 done:1 SuccessCriteriaMet(SuccessPolicy)",
            ),
            // Pods stopped after the success policy was met do not count as failed.
            (
                "indexed completions=3 parallelism=3 enough=1 .is=SuccessCriteriaMet .completedIndexes=1",
                &["a run dying i=0"],
                "go:a ok=1 done:1 SuccessCriteriaMet(Why)",
            ),
            (
                "indexed completions=3 parallelism=3 enough=1 .is=SuccessCriteriaMet .completedIndexes=1",
                &["a bad dying i=0"],
                "go:a ok=1 done:1 SuccessCriteriaMet(Why)",
            ),
            (
                "indexed completions=3 parallelism=3 enough=1 .is=SuccessCriteriaMet .completedIndexes=1",
                &[],
                "ok=1 done:1 SuccessCriteriaMet(Why) Complete(Why)",
            ),
        ],
    );
}

#[test]
fn a_dying_pod_is_replaced_at_once_or_when_it_has_ended() {
    check_at(
        LATER,
        &[
            ("", &["a run dying"], "+1 go:a failed-named:a"),
            (
                "replace=TerminatingOrFailed",
                &["a run dying"],
                "+1 go:a failed-named:a",
            ),
            ("replace=Failed", &["a run dying"], ""),
            ("replace=Failed", &["a bad dying"], "+1 go:a failed-named:a"),
            (
                "replace=Failed indexed completions=2 parallelism=2",
                &["a run dying i=0"],
                "+[1]",
            ),
            (
                "replace=Failed indexed completions=2 parallelism=2 backoffLimitPerIndex=3",
                &["a bad dying i=0", "b run i=1"],
                "+[0]",
            ),
            // A Job whose outcome is decided does not wait for terminal phases.
            (
                "replace=Failed .is=FailureTarget",
                &["a run dying"],
                "go:a failed-named:a FailureTarget(Why)",
            ),
        ],
    );
}

#[test]
fn failures_that_nobody_sees_any_more_are_remembered() {
    let bad = [pod("a bad at=5")];
    let first = plan(&job(""), &bad, None, at(6));
    assert_eq!(first.next, Some(Duration::from_secs(9)));
    let second = plan(&job(".failed=1"), &[], Some(first.backoff), at(6));
    assert_eq!(
        second.next,
        Some(Duration::from_secs(9)),
        "the pod is deleted"
    );
    let third = plan(
        &job(".failed=1"),
        &[pod("b bad at=20")],
        Some(second.backoff),
        at(20),
    );
    assert_eq!(third.next, Some(Duration::from_secs(20)));
}
