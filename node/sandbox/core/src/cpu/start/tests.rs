//! Simulated handlers on one CPU, in paused time.

use super::*;
use tokio::time::{sleep, timeout};

/// The milliseconds for which a handler waits for I/O, and then computes.
type Handler = (u64, u64);

/// Sends `count` requests, one every `every_ms`. Returns how many ended within a second, how many later, and how many were refused.
async fn send(
    limit: Option<usize>,
    (io, computes): Handler,
    count: u64,
    every_ms: u64,
) -> [usize; 3] {
    let ms = Duration::from_millis;
    let queue = StartQueue::new(Arc::new(MemoryAccount::new(None)), Handle::current());
    let component = queue.component(Limits {
        running: limit.unwrap_or(usize::MAX),
        waiting: 5_000,
        is_explicit: limit.is_some(),
    });
    let cpu = tokio::sync::Mutex::new(());
    let request = async |number: u64| {
        sleep(ms(number * every_ms)).await;
        let began = Instant::now();
        let Some((_running, mut _start)) = component.start(Priority::New, true).await else {
            return 2;
        };
        if io > 0 {
            drop(_start);
            sleep(ms(io)).await;
            _start = queue.force();
        }
        if computes > 0 {
            let _cpu = cpu.lock().await;
            sleep(ms(computes)).await;
            queue.deferred(ms(computes) * u32::from(io > 0));
        }
        usize::from(began.elapsed() > ms(1_000))
    };
    let outcomes = futures::future::join_all((0..count).map(&request)).await;
    [0, 1, 2].map(|kind| outcomes.iter().filter(|one| **one == kind).count())
}

#[tokio::test(start_paused = true)]
async fn goodput_holds_at_multiples_of_the_capacity() {
    for (limit, io) in [(None, 0), (Some(2), 0), (None, 100), (Some(50), 100)] {
        for every_ms in [20, 8, 4] {
            let got = send(limit, (io, 40), 20_000 / every_ms, every_ms).await;
            assert!(got[0] >= 450, "{limit:?} {io} {every_ms}: {got:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn bursts_and_requests_that_need_no_cpu_are_not_shed() {
    assert_eq!(send(None, (900, 0), 3_000, 1).await, [3_000, 0, 0]);
    assert_eq!(send(None, (0, 40), 100, 1).await[2], 0);
    assert_eq!(send(Some(1), (100, 1), 200, 20).await[2], 0);
    assert_eq!(send(Some(1), (0, 10_000), 25, 500).await[2], 0);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_request_leaves_and_accepted_work_needs_no_cpu() {
    let queue = StartQueue::new(Arc::new(MemoryAccount::new(None)), Handle::current());
    let component = queue.component(Limits {
        running: 1,
        waiting: 1,
        is_explicit: false,
    });
    let _computing = [queue.force(), queue.force()];
    assert!(
        timeout(PACING_TICK, component.start(Priority::New, true))
            .await
            .is_err()
    );
    assert_eq!(component.waiting(), 0);
    let _first = component.try_start(Priority::Accepted).unwrap();
    assert!(component.try_start(Priority::Accepted).is_none());
}
