//! Requests that arrive on the request threads, as those of a node's ports do, run in their caller's task.

use crate::common::{ended, example_bytes, get, new_runtime, read, spec, until};
use euston_sandbox::{
    Container, ContainerSpec, Entry, Extensions, HandleError, Permission, Runtime,
};
use futures::future::join_all;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{self, JoinHandle};

/// Records the task of each slice, because permission is asked before each.
#[derive(Debug, Default)]
struct Slices(Mutex<Vec<Option<task::Id>>>);

impl Permission for Slices {
    fn is_given(&self) -> bool {
        self.0.lock().push(task::try_id());
        true
    }
}

async fn server(
    runtime: &Runtime,
    guest: &str,
    change: impl FnOnce(&mut ContainerSpec),
) -> Option<Container> {
    let image = runtime
        .prepare(example_bytes(guest)?)
        .await
        .expect("it compiles");
    let mut spec = spec(&image, Entry::Http, &Arc::default());
    change(&mut spec);
    let extensions = Extensions {
        reuse_p2: true,
        streams_max: 3,
        ..Extensions::default()
    };
    Some(
        runtime
            .start_with(spec, extensions)
            .await
            .expect("it starts"),
    )
}

fn request(
    runtime: &Runtime,
    server: &Container,
    path: &'static str,
) -> JoinHandle<Result<(u16, String), HandleError>> {
    let server = server.clone();
    let threads = runtime.threads();
    threads.spawn(async move { Ok(read(server.handle(get(path)).await?).await) })
}

#[tokio::test]
async fn a_busy_server_with_a_neighbour_stays_in_its_callers_task() {
    let (runtime, _dir) = new_runtime();
    for guest in ["hello", "hello-p3"] {
        let slices = Arc::new(Slices::default());
        let record = |spec: &mut ContainerSpec| spec.permission = Some(slices.clone());
        let Some(busy) = server(&runtime, guest, record).await else {
            return;
        };
        let neighbour = server(&runtime, guest, |_| {}).await.unwrap();
        let flood = runtime.threads().spawn(async move {
            let mut inline = 0;
            for number in 0..2000 {
                if number % 100 == 0 {
                    read(neighbour.handle(get("/")).await.unwrap()).await;
                }
                slices.0.lock().clear();
                assert_eq!(read(busy.handle(get("/")).await.unwrap()).await.0, 200);
                inline += usize::from(slices.0.lock().contains(&task::try_id()));
            }
            inline
        });
        // An unoptimised build takes so long for some requests that they count as computations.
        let inline = flood.await.unwrap();
        assert!(inline > 1000, "{guest}: {inline} of 2000");
    }
}

#[tokio::test]
async fn timeouts_traps_and_kills_reach_a_guest_in_its_callers_task() {
    let (runtime, _dir) = new_runtime();
    let slow = "/slow?ms=60000";
    for guest in ["hello", "streams"] {
        let short = |spec: &mut ContainerSpec| spec.request_timeout = Duration::from_millis(100);
        let Some(hasty) = server(&runtime, guest, short).await else {
            return;
        };
        for path in [slow, "/spin"] {
            let late = request(&runtime, &hasty, path).await.unwrap();
            assert!(
                matches!(late, Err(HandleError::Timeout(_))),
                "{guest} {path}: {late:?}"
            );
        }

        let server = server(&runtime, guest, |_| {}).await.unwrap();
        let trapped = request(&runtime, &server, "/panic").await.unwrap();
        assert!(
            matches!(trapped, Err(HandleError::Trap(_))),
            "{guest}: {trapped:?}"
        );
        for reply in join_all((0..200).map(|_| request(&runtime, &server, "/healthz"))).await {
            assert_eq!(reply.unwrap().unwrap().0, 200, "{guest}");
        }

        let in_flight = async |count| until(guest, || server.usage().in_flight == count).await;
        in_flight(0).await;
        let killed = request(&runtime, &server, slow);
        in_flight(1).await;
        server.kill();
        assert!(
            matches!(killed.await.unwrap(), Err(HandleError::Stopped)),
            "{guest}"
        );
        ended(&server).await;
    }
}

#[tokio::test]
async fn a_handler_outlives_its_caller_and_counts_as_unattended() {
    let (runtime, _dir) = new_runtime();
    for (guest, stream) in STREAMS {
        let Some(first) = server(&runtime, guest, |_| {}).await else {
            return;
        };
        // The caller leaves within the body. The guest's next write fails, which ends it and with it the drain.
        let endless = get(&format!("{stream}?n=100000&ms=10"));
        drop(first.handle(endless).await.unwrap());
        first.stop(Duration::from_secs(600)).await;
        assert_eq!(ended(&first).await.code, 0, "{guest}");

        let server = server(&runtime, guest, |_| {}).await.unwrap();
        let cancelled = request(&runtime, &server, "/slow?ms=600000");
        until(guest, || server.usage().requests == 1).await;
        assert_eq!(server.unattended(), 0, "{guest}");
        cancelled.abort();
        until(guest, || server.unattended() == 1).await;
        assert_eq!(
            request(&runtime, &server, "/healthz")
                .await
                .unwrap()
                .unwrap()
                .0,
            200
        );
        assert!(
            server.usage().in_flight > 0 && server.unattended() > 0,
            "{guest}"
        );
        server.kill();
        ended(&server).await;
        until(guest, || server.unattended() == 0).await;
    }
}

/// Guests, and their paths that stream `n` lines with pauses of `ms`.
const STREAMS: [(&str, &str); 2] = [("hello", "/drip"), ("streams", "/events")];

#[tokio::test]
async fn open_streams_have_a_limit_of_their_own() {
    let (runtime, _dir) = new_runtime();
    for (guest, stream) in STREAMS {
        let one = |spec: &mut ContainerSpec| spec.max_concurrent_requests = 1;
        let Some(server) = server(&runtime, guest, one).await else {
            return;
        };
        let (path, mut open) = (format!("{stream}?n=3&ms=60000"), Vec::new());
        for _ in 0..3 {
            open.push(server.handle(get(&path)).await.unwrap());
            assert_eq!(
                read(server.handle(get("/healthz")).await.unwrap()).await.0,
                200
            );
        }
        // A further stream keeps its request's permit.
        open.push(server.handle(get(&path)).await.unwrap());
        let _queued = request(&runtime, &server, "/healthz");
        until(guest, || server.queued() == 1).await;
        server.kill();
    }
}
