//! The request queue of a member's thread.
//!
//! Waking the thread costs as much as handling a request. So proposals wake it only once as many
//! have arrived as it is waiting for. Anything else, such as another member's response, wakes it
//! immediately.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

use super::Request;

/// The thread has ended.
#[derive(Debug)]
pub(crate) struct Ended;

/// The sending end. It is unbounded, because every request already holds a permit of a bounded
/// queue.
#[derive(Clone)]
pub(crate) struct Requests(Arc<SharedQueue>);

/// Where the thread takes them from.
pub(crate) struct Intake(Arc<SharedQueue>);

#[derive(Default)]
struct SharedQueue {
    waiting: Mutex<Waiting>,
    arrived: Condvar,
}

#[derive(Default)]
struct Waiting {
    requests: VecDeque<Request>,
    /// The number of proposals among them.
    proposals: usize,
    /// One of them is not a proposal.
    presses: bool,
    thread: Thread,
}

impl Waiting {
    fn is_enough(&self, proposals: usize) -> bool {
        self.presses || self.proposals >= proposals
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Thread {
    #[default]
    Works,
    /// Waiting for this many proposals, or for any other request.
    Waits(usize),
    Ended,
}

/// Both ends.
pub(crate) fn intake() -> (Requests, Intake) {
    let queue = Arc::new(SharedQueue::default());
    (Requests(Arc::clone(&queue)), Intake(queue))
}

impl Requests {
    pub(crate) fn send(&self, request: Request) -> Result<(), Ended> {
        let proposals = request.proposals();
        let mut waiting = self.0.waiting.lock();
        if waiting.thread == Thread::Ended {
            return Err(Ended);
        }
        waiting.proposals += proposals;
        waiting.presses |= proposals == 0;
        waiting.requests.push_back(request);
        if let Thread::Waits(enough) = waiting.thread
            && waiting.is_enough(enough)
        {
            waiting.thread = Thread::Works;
            drop(waiting);
            self.0.arrived.notify_one();
        }
        Ok(())
    }
}

impl Intake {
    /// Takes all queued requests. First waits, at most until `until`, for `proposals` proposals (at
    /// least one) or any other request.
    pub(super) fn take(&self, until: Instant, proposals: usize) -> VecDeque<Request> {
        let mut waiting = self.0.waiting.lock();
        while !waiting.is_enough(proposals) {
            waiting.thread = Thread::Waits(proposals);
            if self.0.arrived.wait_until(&mut waiting, until).timed_out() {
                break;
            }
        }
        waiting.thread = Thread::Works;
        waiting.proposals = 0;
        waiting.presses = false;
        std::mem::take(&mut waiting.requests)
    }
}

impl Drop for Intake {
    fn drop(&mut self) {
        let mut waiting = self.0.waiting.lock();
        waiting.thread = Thread::Ended;
        let left = std::mem::take(&mut waiting.requests);
        // Drop the requests outside the lock: that wakes their callers, which may send again
        // immediately.
        drop(waiting);
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use super::super::Reply;
    use super::*;

    fn proposal() -> Request {
        let room = Arc::new(tokio::sync::Semaphore::new(1));
        Request::Propose {
            entry: Vec::new(),
            reply: Reply(tokio::sync::oneshot::channel().0),
            room: room.try_acquire_owned().unwrap(),
        }
    }

    #[test]
    fn proposals_are_taken_when_they_are_enough_or_with_something_else() {
        let (requests, intake) = intake();
        let now = Instant::now();
        let later = now + Duration::from_secs(60);
        assert!(intake.take(now, 1).is_empty());
        requests.send(proposal()).unwrap();
        assert_eq!(intake.take(later, 1).len(), 1);
        requests.send(proposal()).unwrap();
        requests.send(Request::Written).unwrap();
        assert_eq!(intake.take(later, 9).len(), 2);
        requests.send(proposal()).unwrap();
        // The deadline has passed, so it returns what there is.
        assert_eq!(intake.take(now, 2).len(), 1);
    }

    #[test]
    fn the_thread_is_woken_and_its_end_is_told() {
        let (requests, intake) = intake();
        let later = Instant::now() + Duration::from_secs(60);
        let thread = thread::spawn(move || {
            // Woken by each of the two, or having them before it waits.
            let first = intake.take(later, 1).len();
            first + intake.take(later, usize::MAX).len()
        });
        requests.send(proposal()).unwrap();
        requests.send(Request::Written).unwrap();
        while requests.send(Request::Written).is_ok() {
            thread::yield_now();
        }
        assert!(thread.join().unwrap() >= 2);
        assert!(requests.send(proposal()).is_err());
    }
}
