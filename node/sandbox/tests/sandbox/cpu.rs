//! CPU accounting and limits. Guests must not starve the node's own tasks.

use crate::common::{Recorder, ended, image, run, spec, start, until};
use euston_sandbox::{Entry, Exec, Input, Output, Permission};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SPIN: &str = r#"(module (memory (export "memory") 1)
    (func (export "_start") (loop (br 0))))"#;

#[tokio::test]
async fn cpu_time_is_that_of_the_guest() {
    let image = image(SPIN).await;
    let output = Arc::new(Recorder::default());
    let container = start(spec(&image, Entry::Command, &output)).await;
    until("50 ms of CPU time", || {
        container.usage().cpu_time >= Duration::from_millis(50)
    })
    .await;
    container.kill();
    ended(&container).await;
    let used = container.usage().cpu_time;
    tokio::task::yield_now().await;
    assert_eq!(container.usage().cpu_time, used, "nothing runs any more");
}

#[tokio::test]
async fn a_command_that_does_little_uses_little() {
    let image = image(r#"(module (memory (export "memory") 1) (func (export "_start")))"#).await;
    let output = Arc::new(Recorder::default());
    let container = start(spec(&image, Entry::Command, &output)).await;
    ended(&container).await;
    let used = container.usage().cpu_time;
    assert!(
        used > Duration::ZERO && used < Duration::from_millis(100),
        "{used:?}"
    );
}

#[tokio::test]
async fn a_cpu_limit_is_kept() {
    let image = image(SPIN).await;
    let output = Arc::new(Recorder::default());
    let mut limited = spec(&image, Entry::Command, &output);
    limited.cpu_limit_millis = Some(100);
    let began = Instant::now();
    let container = start(limited).await;
    until("200 ms of CPU time", || {
        container.usage().cpu_time >= Duration::from_millis(200)
    })
    .await;
    let passed = began.elapsed();
    container.kill();
    ended(&container).await;
    // 10 ms at once, and the other 190 at a tenth of a CPU. A busy machine makes it later only.
    assert!(passed >= Duration::from_millis(1_500), "{passed:?}");
}

/// A permission that can be switched on and off.
#[derive(Debug, Default)]
struct Switch(AtomicBool);

impl Permission for Switch {
    fn is_given(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test]
async fn a_guest_without_permission_stands_still_and_goes_on_when_it_has_it() {
    let image = image(SPIN).await;
    let output = Arc::new(Recorder::default());
    let free = start(spec(&image, Entry::Command, &output)).await;
    let switch = Arc::new(Switch::default());
    let mut held = spec(&image, Entry::Command, &output);
    held.permission = Some(switch.clone());
    let held = start(held).await;
    // Measures time by another container's CPU usage.
    let a_while = || async {
        let then = free.usage().cpu_time + Duration::from_millis(20);
        until("20 ms of CPU time", || free.usage().cpu_time >= then).await;
    };
    a_while().await;
    assert_eq!(held.usage().cpu_time, Duration::ZERO);
    for _ in 0..2 {
        switch.0.store(true, Ordering::SeqCst);
        let then = held.usage().cpu_time + Duration::from_millis(20);
        until("it runs", || held.usage().cpu_time >= then).await;
        switch.0.store(false, Ordering::SeqCst);
        // A slice that had begun may end late on a busy machine.
        let mut used = Duration::ZERO;
        while std::mem::replace(&mut used, held.usage().cpu_time) != held.usage().cpu_time {
            a_while().await;
        }
    }
    held.kill();
    ended(&held).await;
    free.kill();
}

#[tokio::test]
async fn a_throttled_command_ends_at_once_when_killed() {
    let image = image(SPIN).await;
    let output = Arc::new(Recorder::default());
    let mut limited = spec(&image, Entry::Command, &output);
    limited.cpu_limit_millis = Some(1);
    let container = start(limited).await;
    until("it is in debt", || {
        container.usage().cpu_time > Duration::ZERO
    })
    .await;
    container.kill();
    assert_eq!(ended(&container).await.code, 137);
}

/// Twice as many spinning guests as threads: the tokio runtime of the node goes on, and so do
/// other guests.
#[tokio::test]
async fn spinning_guests_leave_the_node_and_each_other_alive() {
    let spin = image(SPIN).await;
    let output = Arc::new(Recorder::default());
    let workers = crate::common::runtime().plan().workers;
    let mut spinning = Vec::new();
    for _ in 0..workers * 2 {
        spinning.push(start(spec(&spin, Entry::Command, &output)).await);
    }
    for container in &spinning {
        until("every guest gets its turn", || {
            container.usage().cpu_time > Duration::from_millis(5)
        })
        .await;
    }
    let quick = image(
        r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1) (func (export "_start") (call $exit (i32.const 5))))"#,
    )
    .await;
    // Without a turn among the others, it would never end.
    let (exit, _) = run(&quick, |_| {}).await;
    assert_eq!(exit.code, 5);
    for container in &spinning {
        container.kill();
        assert_eq!(ended(container).await.code, 137);
    }
}

/// More spinning guests than threads: containers get CPU time by what they request, however many sandboxes they have.
/// Only ratios count, so that a busy machine makes it later and not wrong.
#[tokio::test]
async fn cpu_time_is_shared_by_request() {
    let (runtime, _dir) = crate::common::new_runtime();
    let spin = runtime
        .prepare(crate::common::wat(SPIN))
        .await
        .expect("an image");
    let output = Arc::new(Recorder::default());
    let mut containers = Vec::new();
    for (request, sandboxes) in [(100, 4), (300, 4), (100, 1)] {
        // One sandbox cannot use more than one thread.
        let sandboxes = sandboxes * runtime.plan().workers;
        let mut spec = spec(&spin, Entry::Command, &output);
        spec.cpu_request_millis = Some(request);
        let container = runtime.start(spec).await.expect("a container");
        let more: Vec<_> = (1..sandboxes)
            .map(|_| {
                let exec = Exec {
                    args: Vec::new(),
                    input: Input::default(),
                    output: Arc::clone(&output) as Arc<dyn Output>,
                };
                container.exec(exec).expect("another sandbox")
            })
            .collect();
        containers.push((container, more));
    }
    let used = |at: usize| containers[at].0.usage().cpu_time.as_secs_f64();
    // All have used up their burst credit.
    until("everyone takes turns", || (0..3).all(|at| used(at) > 0.05)).await;
    let before = [used(0), used(1), used(2)];
    // Wait for at least half a second of CPU time, which can take over a minute on a busy machine.
    // Turns also overrun there, so the shares take longer to converge.
    until("a fifth, three fifths and a fifth", || {
        let got = [0, 1, 2].map(|at| used(at) - before[at]);
        let all: f64 = got.iter().sum();
        let mut parts = got.iter().zip([0.2, 0.6, 0.2]);
        got[1] > 0.3 && parts.all(|(part, expect)| (part / all - expect).abs() < 0.06)
    })
    .await;
}

/// Spinning containers move to the low-priority threads, and do not block requests.
#[tokio::test]
async fn a_request_is_answered_beside_spinning_requests() {
    let Some(hello) = crate::common::example("hello").await else {
        return;
    };
    let spin = image(SPIN).await;
    let output = Arc::new(Recorder::default());
    let workers = crate::common::runtime().plan().workers;
    let mut spinning = Vec::new();
    for _ in 0..workers * 4 {
        spinning.push(start(spec(&spin, Entry::Command, &output)).await);
    }
    let server = start(spec(&hello, Entry::Http, &output)).await;
    for _ in 0..50 {
        let answer = server
            .handle(crate::common::get("/"))
            .await
            .expect("an answer");
        assert_eq!(crate::common::read(answer).await.0, 200);
    }
    for container in &spinning {
        assert!(container.exit().is_none());
        container.kill();
        ended(container).await;
    }
}
