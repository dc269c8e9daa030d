//! Decides on which runtime a connection continues after a response.
//!
//! Refusals, static files and forwarding run no guest, so the fair scheduling of guests cannot limit a flood of them. Such a connection continues on
//! the overflow runtime, until a guest responds. Its socket stays registered with the runtime that accepted it.

use crate::body::{Body, is_shed};
use crate::extensions::WithoutGuest;
use http::Response;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Counts the connections that have had no response.
#[derive(Clone, Default)]
pub(crate) struct Unanswered(Arc<AtomicUsize>);

impl Unanswered {
    pub(crate) fn count(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Counts a connection. `overflows` is where it was accepted.
    pub(crate) fn add(&self, overflows: bool) -> Arc<Progress> {
        self.0.fetch_add(1, Relaxed);
        Arc::new(Progress {
            unanswered: self.clone(),
            is_answered: AtomicBool::new(false),
            overflows: AtomicBool::new(overflows),
        })
    }
}

/// The state of one connection.
pub(crate) struct Progress {
    unanswered: Unanswered,
    is_answered: AtomicBool,
    overflows: AtomicBool,
}

impl Progress {
    /// Records a response. The first does not return a connection to the main runtime, because most of a flood's end there.
    pub(crate) fn on_response(&self, overflows: bool) {
        let is_first = self.mark_answered();
        if overflows || !is_first {
            self.overflows.store(overflows, Relaxed);
        }
    }

    pub(super) fn overflows(&self) -> bool {
        self.overflows.load(Relaxed)
    }

    fn mark_answered(&self) -> bool {
        let is_first = !self.is_answered.swap(true, Relaxed);
        if is_first {
            self.unanswered.0.fetch_sub(1, Relaxed);
        }
        is_first
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.mark_answered();
    }
}

/// Whether a Service's response has probably taken no guest's time on this node.
pub(crate) fn is_without_guest(response: &Response<Body>) -> bool {
    is_shed(response) || response.extensions().get::<WithoutGuest>().is_some()
}
