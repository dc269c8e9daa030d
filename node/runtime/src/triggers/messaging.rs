//! Passes the messages of `wasmcloud:messaging` to a component's handler. A message is never delivered again.

use crate::annotations::subscriptions::{SUBSCRIPTIONS, Subscriptions};
use crate::error::ConfigResult;
use crate::fencing;
use crate::first_calls::Recorder;
use crate::host::messaging::{PodMessaging, for_guest};
use crate::host::resources::PodResources;
use crate::image::ApplicationImage;
use euston_events::messaging::Message;
use euston_interfaces::Export;
use euston_interfaces::policy::Capabilities;
use euston_sandbox::messaging::Error;
use euston_sandbox::{Component, LogLevel, Output, Permission};
use euston_shares::{Permit, Pool, Tenant};
use futures::stream::{FuturesUnordered, StreamExt};
use k8s_openapi::api::core::v1::PodSpec;
use prost::Message as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The source of the host's lines in the container's log.
const LOG_CONTEXT: &str = "messaging";
/// The messages that a container handles at a time, as in wasmCloud, unless the pod limits its requests.
const AT_ONCE: usize = 32;
/// Of the messages that wait for the handler. Further ones are dropped.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// The same for all containers of a node.
pub(crate) const NODE_QUEUE_BYTES_MAX: usize = 256 << 20;
/// What a message takes in the queue besides its content.
const OVERHEAD_BYTES: usize = 256;
/// A pod that is suspended for this long leaves its group.
const SUSPENSION_MAX: Duration = Duration::from_secs(1);

/// A waiting message, with its part of both limits.
type Queued = (Message, (OwnedSemaphorePermit, Permit));

/// The subscription of a container that is about to start.
pub(crate) struct Plan {
    subscriptions: Subscriptions,
    messaging: PodMessaging,
    recorder: Arc<Recorder>,
    permission: Option<Arc<dyn Permission>>,
    output: Arc<dyn Output>,
}

/// `None` if the container does not subscribe.
pub(crate) fn plan(
    image: &ApplicationImage,
    container: &str,
    resources: &PodResources<'_>,
    recorder: &Arc<Recorder>,
) -> ConfigResult<Option<Box<Plan>>> {
    let (pod, handler) = (resources.pod, Export::MESSAGING.name);
    let skip = |why: &str| -> ConfigResult<Option<Box<Plan>>> {
        let message = format!("the handler gets no messages: {why}");
        resources.output.log(LogLevel::Warn, LOG_CONTEXT, &message);
        Ok(None)
    };
    let is_only_container =
        |spec: &PodSpec| matches!(&spec.containers[..], [only] if only.name == container);
    match (Subscriptions::of(&pod.metadata, container)?, image.subscribes()) {
        (Some(_), true) if !resources.allowed.contains(Capabilities::EVENTS) => {
            skip("the namespace's capability policy does not allow events")
        }
        (Some(subscriptions), true) => Ok(Some(Box::new(Plan {
            subscriptions,
            messaging: resources.messaging(),
 recorder: recorder.clone(),
            permission: resources.network.permission.clone(),
            output: resources.output.clone(),
        }))),
        (Some(_), false) if pod.spec.as_ref().is_some_and(is_only_container) => Err(format!(
            "the annotation {SUBSCRIPTIONS} needs a component that exports {handler}, without a Spin manifest or a command"
        )
        .into()),
        (None, true) if image.serves_http() => {
            skip(&format!("the pod has no annotation {SUBSCRIPTIONS}"))
        }
        (None, true) => Err(format!(
            "the component only exports {handler}: list its subjects in the pod's annotation {SUBSCRIPTIONS}"
        )
        .into()),
        (_, false) => Ok(None),
    }
}

/// A running subscription. It ends when it is dropped.
pub(crate) struct Subscriber {
    subscribed: CancellationToken,
    closing: CancellationToken,
    drained: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl Subscriber {
    /// Completes once the dispatcher has registered it for the first time.
    pub(crate) async fn subscribed(&self) {
        self.subscribed.cancelled().await;
    }

    /// Takes no new messages.
    pub(crate) fn close(&self) {
        self.closing.cancel();
    }

    /// Completes once it is closed and has handled the messages that it had received.
    pub(crate) async fn drained(&self) {
        self.drained.cancelled().await;
    }
}

impl Plan {
    /// `at_once` is the pod's own limit on concurrent requests.
    pub(crate) fn start(
        self: Box<Self>,
        component: Component,
        at_once: Option<usize>,
        share: (Pool, Tenant),
    ) -> Box<Subscriber> {
        let tokens: [CancellationToken; 3] = Default::default();
        let [subscribed, closing, drained] = tokens.clone();
        let task = tokio::spawn(async move {
            let _drained = drained.drop_guard();
            let (queue, waiting) = mpsc::channel(QUEUE_BYTES_MAX / OVERHEAD_BYTES);
            let handling = self.handle_all(&component, waiting, at_once.unwrap_or(AT_ONCE));
            tokio::join!(
                self.subscribe(queue, share, &subscribed, &closing),
                handling
            );
        });
        let [subscribed, closing, drained] = tokens;
        Box::new(Subscriber {
            subscribed,
            closing,
            drained,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// Keeps the subscription while the pod may run, until `closing`.
    async fn subscribe(
        &self,
        queue: mpsc::Sender<Queued>,
        share: (Pool, Tenant),
        subscribed: &CancellationToken,
        closing: &CancellationToken,
    ) {
        let enqueue = enqueuer(queue, share, self.output.clone());
        let report = |failure: Option<Error>| match failure {
            Some(error) => self.log(
                LogLevel::Warn,
                &format!("not subscribed, and retrying: {error}"),
            ),
            None => self.log(LogLevel::Info, "subscribed"),
        };
        while !closing.is_cancelled() {
            let Subscriptions { patterns, group } = &self.subscriptions;
            let mut subscription =
                (self.messaging).subscription(patterns.clone(), group.clone(), enqueue.clone());
            let staying = async {
                if let Some(permission) = &self.permission {
                    fencing::permitted(&**permission).await;
                }
                let registered = async {
                    subscription.establish(&report).await;
                    subscribed.cancel();
                    subscription.renew(&report).await
                };
                let suspended = async {
                    match &self.permission {
                        Some(permission) => {
                            fencing::suspended_for(&**permission, SUSPENSION_MAX).await
                        }
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    never = registered => match never {},
                    () = suspended => {}
                }
            };
            closing.run_until_cancelled(staying).await;
            subscription.close().await;
        }
    }

    /// Returns when the queue has ended and all its messages are handled.
    async fn handle_all(
        &self,
        component: &Component,
        mut waiting: mpsc::Receiver<Queued>,
        at_once: usize,
    ) {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(queued) = waiting.recv(), if running.len() < at_once => running.push(self.handle(component, queued)),
                Some(()) = running.next() => {}
                else => return,
            }
        }
    }

    async fn handle(&self, component: &Component, (message, room): Queued) {
        if let Some(permission) = &self.permission {
            fencing::permitted(&**permission).await;
        }
        drop(room);
        let subject = message.subject.clone();
        if let Err(denied) = self.messaging.admit(&message).await {
            return self.log(
                LogLevel::Warn,
                &format!("dropped a message on {subject:?}: {denied}"),
            );
        }
        let message = euston_sandbox::Message::Messaging(for_guest(message));
        let outcome = component.deliver(message).await;
        self.recorder.job(&outcome);
        if let Err(error) = outcome {
            self.log(
                LogLevel::Error,
                &format!("failed on a message on {subject:?}: {error}"),
            );
        }
    }

    fn log(&self, level: LogLevel, message: &str) {
        self.output.log(level, LOG_CONTEXT, message);
    }
}

/// Adds messages to the queue. Counts those that do not fit, and logs the count at growing intervals.
fn enqueuer(
    queue: mpsc::Sender<Queued>,
    (node, tenant): (Pool, Tenant),
    output: Arc<dyn Output>,
) -> impl Fn(Message) + Clone + Send + Sync + 'static {
    let room = Arc::new(Semaphore::new(QUEUE_BYTES_MAX));
    let dropped = Arc::new(AtomicU64::new(0));
    move |message| {
        let bytes = u32::try_from(message.encoded_len() + OVERHEAD_BYTES).unwrap_or(u32::MAX);
        let permit = room
            .clone()
            .try_acquire_many_owned(bytes)
            .ok()
            .zip(node.try_acquire(&tenant, bytes as usize));
        if permit.is_some_and(|permit| queue.try_send((message, permit)).is_ok()) {
            return;
        }
        let total = dropped.fetch_add(1, Ordering::Relaxed) + 1;
        if total.is_power_of_two() || total.is_multiple_of(1000) {
            let message = format!(
                "the handler is too slow and its queue is full; dropped messages so far: {total}"
            );
            output.log(LogLevel::Warn, LOG_CONTEXT, &message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_sandbox::StdStream;
    use parking_lot::Mutex;

    #[derive(Default)]
    struct Log(Mutex<String>);

    impl Output for Log {
        fn write(&self, _: StdStream, bytes: &[u8]) {
            self.0.lock().push_str(&String::from_utf8_lossy(bytes));
        }
    }

    #[test]
    fn a_full_queue_drops_and_counts_messages_until_it_has_room() {
        let (queue, mut waiting) = mpsc::channel(100);
        let log = Arc::new(Log::default());
        let enqueue = enqueuer(
            queue,
            (Pool::new(NODE_QUEUE_BYTES_MAX), Tenant::namespace("a")),
            log.clone(),
        );
        let message = Message {
            body: vec![0; 1 << 20].into(),
            ..Message::default()
        };
        (0..11).for_each(|_| enqueue(message.clone()));
        assert_eq!(waiting.len(), 7);
        assert!(log.0.lock().ends_with("so far: 4\n"));
        drop(waiting.try_recv().unwrap());
        enqueue(message);
        assert_eq!(waiting.len(), 7);
    }

    #[test]
    fn the_queues_of_a_namespace_leave_room_for_others() {
        let node = Pool::new(64 * OVERHEAD_BYTES);
        let queues = ["greedy", "greedy", "quiet"].map(|namespace| {
            let (queue, waiting) = mpsc::channel(100);
            let enqueue = enqueuer(
                queue,
                (node.clone(), Tenant::namespace(namespace)),
                Arc::new(Log::default()),
            );
            (0..100).for_each(|_| enqueue(Message::default()));
            waiting
        });
        assert_eq!(queues.map(|waiting| waiting.len()), [56, 0, 7]);
    }
}
