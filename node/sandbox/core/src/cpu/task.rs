//! Runs a guest's future: in the task of its caller where possible, otherwise in a task of its own, which moves between the two sets
//! of threads when its container's class changes.

use super::account::CpuAccount;
use super::pool::{self, RequestPool};
use super::slice;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::JoinHandle;
use tokio::task::coop::{has_budget_remaining, unconstrained};

/// The result of a task on one set of threads: `None` if it finished, or its continuation on the
/// other set.
pub(crate) struct Continuation(Option<JoinHandle<Continuation>>);

/// Runs the task of a guest whose CPU time `cpu` counts.
pub(crate) fn spawn<F>(cpu: Arc<CpuAccount>, task: F) -> JoinHandle<Continuation>
where
    F: Future<Output = ()> + Send + 'static,
{
    spawn_boxed(cpu, Box::pin(task), RequestPool::current())
}

/// Whether the current task may poll a guest of this container: it is on a thread that the guest would get, and not within another
/// guest's slice.
pub(crate) fn may_run_inline(cpu: &CpuAccount) -> bool {
    pool::is_request_thread() && !slice::is_running() && !cpu.has_low_priority()
}

/// Builds a future in its allocation. `Box::pin` would copy all of it, including the kilobytes that are not initialised yet.
pub(crate) fn in_box<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}

/// Wraps a future that ends a guest, such as its deadline. A guest can spend its task's whole cooperative budget in every slice, and
/// tokio's timers and channels would then never be ready.
pub(crate) fn watchdog<F: Future>(watch: F) -> impl Future<Output = F::Output> {
    unconstrained(watch)
}

/// Goes to the back of this thread's run queue. Unlike with tokio's `yield_now`, an idle thread can steal the task there.
pub(crate) async fn requeue() {
    let mut is_queued = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut is_queued, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The outcome of polling a guest's future in another task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Blocked,
    /// It has more to compute, which must not hold up the caller's task.
    Interrupted,
    Finished {
        panicked: bool,
    },
}

/// Polls a guest's future once. A panic in a host function ends only the guest.
pub(crate) fn step<F>(task: Pin<&mut F>, cx: &mut Context<'_>) -> Step
where
    F: Future<Output = ()> + ?Sized,
{
    slice::clear_interruption();
    match catch_unwind(AssertUnwindSafe(|| task.poll(cx))) {
        Ok(Poll::Pending) if slice::was_interrupted() || !has_budget_remaining() => {
            Step::Interrupted
        }
        Ok(Poll::Pending) => Step::Blocked,
        done => Step::Finished {
            panicked: done.is_err(),
        },
    }
}

/// A guest's future that its caller polls. It gets a task of its own if it must, and when this is dropped.
pub(crate) struct Attached<'a, F: Future<Output = ()> + Send + 'static> {
    cpu: &'a Arc<CpuAccount>,
    inline: Option<Pin<Box<F>>>,
    spawned: Option<JoinHandle<Continuation>>,
    panicked: bool,
}

impl<'a, F: Future<Output = ()> + Send + 'static> Attached<'a, F> {
    pub(crate) fn new(cpu: &'a Arc<CpuAccount>, task: Pin<Box<F>>) -> Self {
        Self {
            cpu,
            inline: Some(task),
            spawned: None,
            panicked: false,
        }
    }

    /// Lets the guest make progress. Returns whether it still runs in the caller's task, and so will wake `cx`.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(task) = &mut self.inline else {
            return false;
        };
        match may_run_inline(self.cpu).then(|| step(task.as_mut(), cx)) {
            Some(Step::Blocked) => return true,
            Some(Step::Finished { panicked }) => (self.inline, self.panicked) = (None, panicked),
            Some(Step::Interrupted) | None => self.detach(),
        }
        false
    }

    /// The new task polls the guest at once, and so registers its own waker.
    fn detach(&mut self) {
        if let Some(task) = self.inline.take() {
            self.spawned = Some(spawn_boxed(
                Arc::clone(self.cpu),
                task,
                RequestPool::current(),
            ));
        }
    }

    /// Waits for the guest's end. Returns whether it panicked, or the threads are gone.
    pub(crate) async fn panicked(mut self) -> bool {
        self.detach();
        while let Some(task) = self.spawned.take() {
            match task.await {
                Ok(Continuation(next)) => self.spawned = next,
                Err(_) => return true,
            }
        }
        self.panicked
    }
}

impl<F: Future<Output = ()> + Send + 'static> Drop for Attached<'_, F> {
    fn drop(&mut self) {
        self.detach();
    }
}

fn spawn_boxed<F>(
    cpu: Arc<CpuAccount>,
    task: Pin<Box<F>>,
    pool: RequestPool,
) -> JoinHandle<Continuation>
where
    F: Future<Output = ()> + Send + 'static,
{
    let has_low_priority = cpu.has_low_priority();
    let threads = match has_low_priority {
        true => cpu.lanes.low_priority.clone(),
        false => cpu.lanes.requests(pool).clone(),
    };
    threads.spawn(Migrating {
        cpu,
        task: Some(task),
        has_low_priority,
        pool,
    })
}

struct Migrating<F> {
    cpu: Arc<CpuAccount>,
    /// `None` once the task has moved to the other set of threads.
    task: Option<Pin<Box<F>>>,
    has_low_priority: bool,
    /// Where it runs while it has normal priority.
    pool: RequestPool,
}

impl<F> Future for Migrating<F>
where
    F: Future<Output = ()> + Send + 'static,
{
    type Output = Continuation;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Continuation> {
        if self.cpu.has_low_priority() != self.has_low_priority
            && let Some(task) = self.task.take()
        {
            // The other set polls it immediately, so no wake-up is lost.
            let next = spawn_boxed(Arc::clone(&self.cpu), task, self.pool);
            return Poll::Ready(Continuation(Some(next)));
        }
        match &mut self.task {
            Some(task) => task.as_mut().poll(cx).map(|()| Continuation(None)),
            None => Poll::Ready(Continuation(None)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn a_deadline_passes_beside_a_guest_that_spends_the_cooperative_budget() {
        let guest = async {
            let end = std::time::Instant::now() + Duration::from_secs(30);
            while std::time::Instant::now() < end {
                tokio::task::coop::consume_budget().await;
            }
        };
        tokio::select! {
            biased;
            () = guest => panic!("the guest outlived its deadline"),
            () = watchdog(tokio::time::sleep(Duration::from_millis(1))) => {}
        }
    }
}
