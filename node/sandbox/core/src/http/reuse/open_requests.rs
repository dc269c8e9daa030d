//! Tracks the in-flight requests of one sandbox.

use crate::error::HandleError;
use crate::http::body::Body;
use crate::http::gate::Entered;
use std::task::Context;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// Sends the response head, or the error, to the caller.
pub(super) type Head = oneshot::Sender<Result<http::Response<Body>, HandleError>>;
/// The container's resources that a request holds until its response body ends.
pub(super) type Held = (Entered, TaskTrackerToken);

/// A request that a sandbox is handling.
pub(crate) struct InFlightRequest {
    id: u64,
    /// `None` once the caller has a result or has gone away.
    head: Option<Head>,
    pub(super) deadline: Instant,
    is_late: bool,
    held: Held,
}

impl InFlightRequest {
    pub(super) fn new(head: Head, deadline: Instant, held: Held) -> Self {
        Self {
            id: 0,
            head: Some(head),
            deadline,
            is_late: false,
            held,
        }
    }

    /// The caller if it still waits, the deadline of the response's body, and the resources that the request holds until that ends.
    pub(super) fn into_parts(self) -> Option<(Head, Instant, Held)> {
        Some((self.head?, self.deadline, self.held))
    }
}

/// A sandbox's requests that have no response yet, and its overall deadline.
#[derive(Default)]
pub(super) struct OpenRequests {
    requests: Vec<InFlightRequest>,
    last: u64,
    /// The latest deadline of all requests since the sandbox was last idle.
    busy_until: Option<Instant>,
    /// A response was dropped before its end since the sandbox was last idle.
    has_dropped_response: bool,
}

/// What to do about a sandbox.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Check again at this time, or after the next poll.
    Until(Instant),
    /// It has nothing to do.
    Idle,
    /// All its requests have timed out, so the sandbox can be terminated.
    Abandoned,
    /// It is still working after the deadlines of all its requests.
    Overdue,
}

impl OpenRequests {
    /// Registers a request, and returns its ID for [`OpenRequests::end`].
    pub(super) fn begin(&mut self, mut pending: InFlightRequest) -> u64 {
        self.last += 1;
        pending.id = self.last;
        self.busy_until = self.busy_until.max(Some(pending.deadline));
        self.requests.push(pending);
        self.last
    }

    /// Removes a request to which the guest has responded.
    pub(super) fn end(&mut self, id: u64) -> Option<InFlightRequest> {
        let at = self.requests.iter().position(|pending| pending.id == id)?;
        Some(self.requests.swap_remove(at))
    }

    /// The number of requests so far.
    pub(super) fn count(&self) -> u64 {
        self.last
    }

    /// The guest has nothing left to do.
    pub(super) fn idle(&mut self) {
        self.busy_until = None;
        self.has_dropped_response = false;
    }

    /// Records that a caller left before the end of its response.
    pub(super) fn drop_response(&mut self) {
        self.has_dropped_response = true;
    }

    /// The handlers whose callers have left. Those that have returned a response cannot be told apart, and count as one.
    pub(super) fn unattended(&self) -> usize {
        let left = self
            .requests
            .iter()
            .filter(|one| one.head.is_none() && !one.is_late);
        left.count() + usize::from(self.has_dropped_response)
    }

    /// Fails all waiting requests after the sandbox has terminated.
    pub(super) fn fail(&mut self, error: &HandleError) {
        for pending in self.requests.drain(..) {
            if let Some(head) = pending.head {
                let _ = head.send(Err(error.clone()));
            }
        }
    }

    /// Checks for callers that have left, and expired deadlines. `streaming` is whether a response body
    /// is still being read; `late` builds the error for a request that has timed out.
    pub(super) fn look(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        streaming: bool,
        mut late: impl FnMut() -> HandleError,
    ) -> Verdict {
        let mut next = self.busy_until;
        for pending in self.requests.iter_mut().filter(|one| !one.is_late) {
            pending.head.take_if(|head| head.poll_closed(cx).is_ready());
            if pending.deadline <= now {
                pending.is_late = true;
                let error = late();
                if let Some(head) = pending.head.take() {
                    let _ = head.send(Err(error));
                }
            } else {
                next = next.map(|next| next.min(pending.deadline));
            }
        }
        let abandoned = self.requests.iter().all(|pending| pending.is_late);
        if !self.requests.is_empty() && abandoned && !streaming {
            return Verdict::Abandoned;
        }
        match next {
            None => Verdict::Idle,
            Some(next) if next <= now => Verdict::Overdue,
            Some(next) => Verdict::Until(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio_util::task::TaskTracker;

    type Caller = oneshot::Receiver<Result<http::Response<Body>, HandleError>>;

    const LATE: HandleError = HandleError::Timeout(Duration::from_secs(1));

    fn begin(ledger: &mut OpenRequests, deadline: Instant) -> (u64, Caller) {
        let (head, answer) = oneshot::channel();
        let held = (Entered::default(), TaskTracker::new().token());
        (
            ledger.begin(InFlightRequest::new(head, deadline, held)),
            answer,
        )
    }

    fn look(ledger: &mut OpenRequests, now: Instant, streaming: bool) -> Verdict {
        let mut cx = Context::from_waker(futures::task::noop_waker_ref());
        ledger.look(&mut cx, now, streaming, || LATE)
    }

    #[test]
    fn a_sandbox_ends_after_its_deadlines() {
        let now = Instant::now();
        let after = |seconds| now + Duration::from_secs(seconds);
        let mut ledger = OpenRequests::default();
        assert_eq!(look(&mut ledger, now, false), Verdict::Idle);

        let (first, _waits) = begin(&mut ledger, after(1));
        let (_, mut late) = begin(&mut ledger, after(2));
        assert_eq!(look(&mut ledger, now, false), Verdict::Until(after(1)));
        // The first gets its response; the guest may keep working on it until the second's
        // deadline.
        assert!(ledger.end(first).is_some());
        assert!(ledger.end(first).is_none(), "once");
        assert_eq!(look(&mut ledger, after(1), false), Verdict::Until(after(2)));
        // The second times out while the first response is still being read. Then that reader
        // leaves.
        assert_eq!(look(&mut ledger, after(2), true), Verdict::Overdue);
        assert!(matches!(late.try_recv(), Ok(Err(HandleError::Timeout(_)))));
        assert_eq!(look(&mut ledger, now, false), Verdict::Abandoned);
    }

    #[test]
    fn callers_that_leave_are_noticed_and_those_that_stay_get_the_reason() {
        let now = Instant::now();
        let then = now + Duration::from_secs(1);
        let mut ledger = OpenRequests::default();
        let (_, left) = begin(&mut ledger, then);
        let (_, mut stays) = begin(&mut ledger, then);
        drop(left);
        assert_eq!(look(&mut ledger, now, false), Verdict::Until(then));
        assert_eq!(ledger.unattended(), 1);
        ledger.fail(&HandleError::Stopped);
        assert!(matches!(stays.try_recv(), Ok(Err(HandleError::Stopped))));
        // Without requests, it may keep working until their last deadline.
        assert_eq!(look(&mut ledger, now, false), Verdict::Until(then));
        assert_eq!(look(&mut ledger, then, false), Verdict::Overdue);
        ledger.idle();
        assert_eq!(look(&mut ledger, then, false), Verdict::Idle);
    }
}
