//! What a running command shares with its container's handle: the stop signal, and the ports on which it has listened.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct Process {
    signal: Mutex<Signal>,
    ports: watch::Sender<BTreeSet<u16>>,
    /// Whether `ports` has an element. Read after each slice.
    is_server: AtomicBool,
}

#[derive(Default)]
struct Signal {
    is_delivered: bool,
    subscriptions: BTreeMap<u64, Option<Waker>>,
    next_id: u64,
}

impl Signal {
    fn is_handled(&self) -> bool {
        self.is_delivered || !self.subscriptions.is_empty()
    }
}

impl Process {
    pub(crate) fn subscribe(self: Arc<Self>) -> Subscription {
        let mut signal = self.signal.lock();
        let id = signal.next_id;
        signal.next_id += 1;
        signal.subscriptions.insert(id, None);
        drop(signal);
        Subscription { process: self, id }
    }

    /// Whether the guest is subscribed to the stop signal, or has received it.
    pub(crate) fn handles_stop(&self) -> bool {
        self.signal.lock().is_handled()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.signal.lock().is_delivered
    }

    /// Delivers the stop signal. Returns false if the guest does not handle it.
    pub(crate) fn signal_stop(&self) -> bool {
        let mut signal = self.signal.lock();
        if !signal.is_handled() {
            return false;
        }
        signal.is_delivered = true;
        let subscriptions = std::mem::take(&mut signal.subscriptions);
        drop(signal);
        subscriptions.into_values().flatten().for_each(Waker::wake);
        true
    }

    pub(crate) fn record_listen(&self, port: u16) {
        self.is_server.store(true, Ordering::Relaxed);
        self.ports.send_if_modified(|ports| ports.insert(port));
    }

    /// Whether the guest has listened on a TCP port.
    pub(crate) fn is_server(&self) -> bool {
        self.is_server.load(Ordering::Relaxed)
    }

    /// Waits until the guest has listened on one of `wanted`, or on any port if that is empty.
    pub(crate) async fn listened(&self, wanted: &[u16]) {
        let has_listened = |ports: &BTreeSet<u16>| match wanted {
            [] => !ports.is_empty(),
            _ => wanted.iter().any(|port| ports.contains(port)),
        };
        // Cannot fail: `self` holds the sender.
        let _ = self.ports.subscribe().wait_for(has_listened).await;
    }
}

/// A guest's subscription to the stop signal. It ends on drop.
pub(crate) struct Subscription {
    process: Arc<Process>,
    id: u64,
}

impl Subscription {
    /// Ready once the signal is delivered. Keeps the waker until then.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        let mut signal = self.process.signal.lock();
        if signal.is_delivered {
            return Poll::Ready(());
        }
        let waker = Some(cx.waker().clone());
        signal.subscriptions.insert(self.id, waker);
        Poll::Pending
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.process.signal.lock().subscriptions.remove(&self.id);
    }
}
