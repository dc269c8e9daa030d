//! Keeps a flood of new connections in its port's backlog in the kernel. In the run queue, it would delay other namespaces' requests.
//!
//! A namespace accepts one batch for each pass through the run queue. While the threads have no other work, a pass takes no time.

use crate::host::Host;
use euston_shares::Tenant;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

/// However long a pass takes, a namespace accepts one connection for each thread in this time.
const INTERVAL_MAX: Duration = Duration::from_millis(4);
/// A pass of this length shows that the threads are short of CPU time.
const LONG_PASS: Duration = Duration::from_millis(1);
/// The pause after such a pass for a Service that has used its share, because each of its connections closes another.
const FULL_PAUSE: Duration = Duration::from_millis(20);
/// A port waits one pass for each waiting port of its namespace, up to this many, because that costs CPU time too.
const PASSES_MAX: usize = 64;

/// The state of one port.
#[derive(Default)]
pub(super) struct Pacer {
    /// The connections that are left of the batch.
    left: usize,
}

impl Pacer {
    /// Counts a connection, and waits until the port may accept the next one.
    pub(super) async fn accepted(
        &mut self,
        host: &Host,
        service: &Tenant,
        is_full: impl FnOnce() -> bool,
    ) {
        self.left = self.left.saturating_sub(1);
        if self.left > 0 || !host.has_neighbours(service) {
            return;
        }
        let _counted = host.paced_ports.try_acquire(service, 1);
        let (began, ports) = (
            Instant::now(),
            host.paced_ports.held(service).0.clamp(1, PASSES_MAX),
        );
        requeue(ports).await;
        let pass = began.elapsed().div_f64(ports as f64);
        let pauses = pass >= LONG_PASS && is_full();
        if pauses {
            sleep(FULL_PAUSE).await;
        }
        let waited = pass + FULL_PAUSE * u32::from(pauses);
        self.left = batch(waited, Handle::current().metrics().num_workers());
    }
}

fn batch(waited: Duration, threads: usize) -> usize {
    threads * (1 + waited.div_duration_f64(INTERVAL_MAX) as usize)
}

/// Goes to the back of the run queue several times. Tokio's `yield_now` would return at the next check for I/O.
async fn requeue(mut passes: usize) {
    poll_fn(|cx| {
        if passes == 0 {
            return Poll::Ready(());
        }
        passes -= 1;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, poll};
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn more_ports_give_a_namespace_no_more_connections() {
        let host = Host::new(1000);
        let _neighbour = host.socket(&Tenant::namespace("quiet")).unwrap();
        let counts = [Cell::new(0), Cell::new(0)];
        let flood = async |namespace: usize| {
            let (mut pacer, service) = (Pacer::default(), Tenant::namespace(namespace.to_string()));
            for _ in 0..10_000 {
                pacer.accepted(&host, &service, || false).await;
                counts[namespace].update(|count| count + 1);
            }
        };
        let mut ports = [0, 1, 1, 1, 1].map(|namespace| Box::pin(flood(namespace)));
        for _pass in 0..=100 {
            for port in &mut ports {
                assert!(poll!(port).is_pending());
            }
        }
        assert_eq!(counts.each_ref().map(Cell::get), [100, 100]);
    }

    #[test]
    fn a_namespace_without_neighbours_does_not_wait() {
        let (host, service) = (Host::new(1000), Tenant::namespace("web"));
        let _port = host.socket(&service).unwrap();
        assert!(
            Pacer::default()
                .accepted(&host, &service, || true)
                .now_or_never()
                .is_some()
        );
    }

    #[test]
    fn a_long_pass_earns_a_larger_batch() {
        assert_eq!(
            [0, 3, 1001].map(|millis| batch(Duration::from_millis(millis), 2)),
            [2, 2, 502]
        );
    }
}
