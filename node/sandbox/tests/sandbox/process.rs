//! Commands that import `euston:process`: their stop, their stack, and how servers are scheduled.

use crate::common::{
    LONG, Recorder, ended, example, example_bytes, image, new_runtime, run, spec, start, until, wat,
};
use bytes::Bytes;
use euston_sandbox::sockets::{
    Datagrams, NameError, NoSockets, Port, SocketPermit, Sockets, Stream,
};
use euston_sandbox::{Entry, ExitReason};
use futures::future::BoxFuture;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

fn args(mode: &str) -> Vec<String> {
    vec!["daemon".into(), mode.into()]
}

#[tokio::test]
async fn only_a_subscribed_command_gets_the_grace_period() {
    let Some(image) = example("daemon").await else {
        return;
    };
    for (on_stop, grace, code, reason) in [
        ("0", LONG, 0, ExitReason::Completed),
        ("42", LONG, 42, ExitReason::Error),
        (
            "ignore",
            Duration::from_millis(50),
            137,
            ExitReason::Stopped,
        ),
        ("unsubscribe", LONG, 143, ExitReason::Stopped),
    ] {
        let output = Arc::new(Recorder::default());
        let mut spec = spec(&image, Entry::Command, &output);
        (spec.args, spec.env) = (args("idle"), vec![("ON_STOP".into(), on_stop.into())]);
        let container = start(spec).await;
        output.printed(&format!("limit {}\n", 64 << 20)).await;
        assert_eq!(container.handles_stop(), code != 143);
        // A second stop does not shorten the grace period.
        tokio::join!(container.stop(grace), container.stop(grace));
        let exit = ended(&container).await;
        assert_eq!((exit.code, exit.reason), (code, reason), "{on_stop}");
    }
}

#[tokio::test]
async fn a_subscribed_command_can_clean_up_after_ctrl_c() {
    let image = example("daemon").await.expect("the guest");
    for (on_stop, code) in [("42", 42), ("ignore", 130), ("unsubscribe", 130)] {
        let output = Arc::new(Recorder::default());
        let mut spec = spec(&image, Entry::Command, &output);
        (spec.args, spec.env) = (args("idle"), vec![("ON_STOP".into(), on_stop.into())]);
        let container = start(spec).await;
        output.printed("limit").await;
        container.interrupt();
        assert_eq!(ended(&container).await.code, code, "{on_stop}");
    }
}

#[tokio::test]
async fn watching_a_clock_traps_with_the_reason() {
    let Some(image) = example("daemon").await else {
        return;
    };
    let (exit, _) = run(&image, |spec| spec.args = args("clock")).await;
    assert_eq!(exit.code, 134);
    assert!(
        exit.message.contains("cannot watch this pollable"),
        "{exit}"
    );
}

const IMPORT: &str = r#"(import "euston:process/signals@0.1.0" (instance))"#;

/// A command that recurses to `depth`, and then runs `then`.
fn recursing(declarations: &str, depth: u32, then: &str) -> String {
    format!(
        r#"(component {declarations}
            (core module $m
                (func $down (param i32) (if (local.get 0) (then (call $down (i32.sub (local.get 0) (i32.const 1))))))
                (func (export "run") (result i32) (call $down (i32.const {depth})) {then} (i32.const 0)))
            (core instance $i (instantiate $m))
            (func $run (result (result)) (canon lift (core func $i "run")))
            (instance $exports (export "run" (func $run)))
            (export "wasi:cli/run@0.2.0" (instance $exports)))"#
    )
}

#[tokio::test]
async fn only_a_synchronous_process_has_a_large_stack() {
    let asynchronous = format!("{IMPORT} (core func (canon waitable-set.new))");
    for (declarations, depth, overflows) in [
        (IMPORT, 50_000, false),
        (IMPORT, 5_000_000, true),
        ("", 50_000, true),
        (&asynchronous, 50_000, true),
    ] {
        let (exit, _) = run(&image(&recursing(declarations, depth, "")).await, |_| {}).await;
        let found = (exit.code != 0, exit.message.contains("stack exhausted"));
        assert_eq!(found, (overflows, overflows), "{declarations}: {exit}");
    }
}

#[tokio::test]
async fn the_node_counts_a_large_stack_and_can_interrupt_its_guest() {
    let (runtime, _dir) = new_runtime();
    let spinning = wat(&recursing(IMPORT, 1, "(loop (br 0))"));
    let image = runtime.prepare(spinning).await.unwrap();
    let spec = spec(&image, Entry::Command, &Arc::default());
    let container = runtime.start(spec).await.unwrap();
    until("it spins", || container.usage().cpu_time.as_millis() > 20).await;
    let held = (runtime.usage().memory_bytes, container.usage().memory_bytes);
    assert_eq!(held, (8 << 20, 0));
    container.kill();
    ended(&container).await;
    assert_eq!(runtime.usage().memory_bytes, 0);
}

/// A network with one client that always has another request.
#[derive(Clone, Default)]
struct Flood(Arc<FloodState>);

#[derive(Default)]
struct FloodState {
    is_accepted: AtomicBool,
    acceptor: parking_lot::Mutex<Option<Waker>>,
    is_costly: AtomicBool,
    /// Consecutive responses from the request threads.
    streak: AtomicU32,
}

impl Sockets for Flood {
    fn socket(&self) -> io::Result<SocketPermit> {
        Ok(Arc::new(()))
    }

    fn bind(&self, _: SocketAddr) -> io::Result<Arc<dyn Port>> {
        Ok(Arc::new(self.clone()))
    }

    fn connect(
        &self,
        from: Option<SocketAddr>,
        to: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Arc<dyn Stream>>> {
        NoSockets.connect(from, to)
    }

    fn bind_datagrams(&self, at: SocketAddr) -> io::Result<Arc<dyn Datagrams>> {
        NoSockets.bind_datagrams(at)
    }

    fn lookup(&self, name: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>> {
        NoSockets.lookup(name)
    }
}

impl Port for Flood {
    fn local(&self) -> SocketAddr {
        ([10, 0, 0, 2], 80).into()
    }

    fn listen(&self, _: usize) {}

    fn poll_acceptable(&self, cx: &Context<'_>) -> Poll<()> {
        *self.0.acceptor.lock() = Some(cx.waker().clone());
        match self.0.is_accepted.load(Relaxed) {
            true => Poll::Pending,
            false => Poll::Ready(()),
        }
    }

    fn accept(&self) -> Option<Arc<dyn Stream>> {
        (!self.0.is_accepted.swap(true, Relaxed)).then(|| Arc::new(self.clone()) as _)
    }
}

impl Stream for Flood {
    fn local(&self) -> SocketAddr {
        Port::local(self)
    }

    fn peer(&self) -> SocketAddr {
        ([10, 0, 0, 1], 40_000).into()
    }

    fn poll_readable(&self, _: &Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    fn read(&self, _: usize) -> io::Result<Option<Bytes>> {
        let is_costly = self.0.is_costly.load(Relaxed);
        Ok(Some(if is_costly { "work 500\n" } else { "hi\n" }.into()))
    }

    fn stop(&self) {}

    fn poll_writable(&self, _: &Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    fn room(&self) -> io::Result<usize> {
        Ok(4096)
    }

    fn write(&self, _: Bytes) -> io::Result<()> {
        let is_request_thread = std::thread::current().name() == Some("wasm-guest");
        let streak = (self.0.streak.load(Relaxed) + 1) * u32::from(is_request_thread);
        self.0.streak.store(streak, Relaxed);
        Ok(())
    }

    fn finish(&self) {}
}

#[tokio::test]
async fn a_server_leaves_the_request_threads_only_for_long_computations() {
    let Some(wasm) = example_bytes("daemon") else {
        return;
    };
    let ((runtime, _dir), flood) = (new_runtime(), Flood::default());
    let image = runtime.prepare(wasm).await.unwrap();
    let mut spec = spec(&image, Entry::Command, &Arc::default());
    (spec.args, spec.sockets) = (args("serve"), Arc::new(flood.clone()));
    let container = runtime.start(spec).await.unwrap();
    assert!(container.listened(&[80]).await);
    let streak = || flood.0.streak.load(Relaxed);
    until("short requests keep their priority", || streak() > 10_000).await;
    flood.0.is_costly.store(true, Relaxed);
    until("computations lose it", || streak() == 0).await;
}
