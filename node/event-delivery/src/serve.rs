//! Runs the links that dispatchers open.

use crate::budget::{Budget, Share};
use crate::deliver::{self, Failure};
use crate::ingress::Ingress;
use crate::links::{Link, Links, Origin};
use crate::node::Node;
use euston_events::link::{
    self, Deliver, DispatcherFrame, DispatcherMessage, NodeFrame, NodeMessage, Outbox, Role,
};
use euston_interfaces::policy::Capabilities;
use euston_network::PodNet;
use euston_network::sockets::Wire;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a stopping node waits for its deliveries. The dispatcher repeats the others.
const STOP_WAIT: Duration = Duration::from_secs(2);
/// Between attempts to queue a result on a congested link.
const CONGESTED_PAUSE: Duration = Duration::from_millis(5);

/// Publishes and delivers the events of one node.
pub struct Events {
    net: Arc<PodNet>,
    links: Links,
    node: Arc<dyn Node>,
    deliveries: Budget,
    is_stopping: AtomicBool,
    /// See [`Events::hand_over`].
    handover_wait: OnceLock<Duration>,
}

impl Events {
    /// Serves the Brokers' address in `net` from now on. `node` must not own `net`.
    pub fn new(net: Arc<PodNet>, links: Links, node: Arc<dyn Node>) -> Self {
        net.serve_brokers(Box::new(Ingress {
            links: links.clone(),
            node: node.clone(),
            budget: Budget::default(),
        }));
        Self {
            net,
            links,
            node,
            deliveries: Budget::default(),
            is_stopping: AtomicBool::new(false),
            handover_wait: OnceLock::new(),
        }
    }

    /// Postpones all further deliveries. Pods can still publish.
    pub fn stop_deliveries(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    /// As [`Self::stop_deliveries`], for a process that has a successor. After its `stop`, a link tells the dispatcher to connect
    /// to that one, and stays open for up to `wait` while it has deliveries.
    pub fn hand_over(&self, wait: Duration) {
        self.stop_deliveries();
        self.handover_wait.get_or_init(|| wait);
    }

    /// Runs a link until it ends, or until shortly after `stop`. Its deliveries run on the calling runtime, and end with it.
    pub async fn serve(&self, wire: Box<dyn Wire>, stop: CancellationToken) {
        let open = self.links.open();
        let link = &open.link;
        let (tasks, ended) = (TaskTracker::new(), CancellationToken::new());
        let _cancel = ended.clone().drop_guard();
        let receive = |mut message: DispatcherMessage| match message.frame.take() {
            Some(DispatcherFrame::Published(published)) => link.complete(published),
            Some(DispatcherFrame::Deliver(deliver)) => match self.admit(&deliver) {
                Ok(share) => {
                    let delivery = perform(
                        self.net.clone(),
                        link.clone(),
                        (deliver, message.role(), message.may_batch_result),
                        share,
                    );
                    tasks.spawn(ended.clone().run_until_cancelled_owned(delivery));
                }
                Err(failure) => link.outbox.send(&failure.of(deliver.id)),
            },
            Some(DispatcherFrame::Messaging(frame)) => {
                if let Some(messaging) = self.links.messaging() {
                    messaging.receive(frame);
                }
            }
            None => {
                link.reads_delays.fetch_or(message.reads_delays, Relaxed);
                link.reads_keys.fetch_or(message.reads_keys, Relaxed);
            }
        };
        let mut exchange = pin!(link::exchange(wire, &link.outbox, receive));
        let stopped = async {
            stop.cancelled().await;
            self.stop_deliveries();
            tasks.close();
            let (wait, mut message) = (self.handover_wait.get(), NodeMessage::default());
            message.is_replaced = wait.is_some();
            link.outbox.send(&message);
            let _ = timeout(*wait.unwrap_or(&STOP_WAIT), tasks.wait()).await;
            link.outbox.close();
        };
        let result = tokio::select! {
            result = &mut exchange => result,
            () = stopped => timeout(STOP_WAIT, exchange).await.unwrap_or(Ok(())),
        };
        if let Err(error) = result {
            tracing::debug!(%error, "the link to the event dispatcher ended");
        }
    }

    fn admit(&self, deliver: &Deliver) -> Result<Share, Failure> {
        if self.is_stopping.load(Relaxed) {
            return Err(Failure::Node("stopping"));
        }
        let denied = self
            .node
            .denied(&deliver.namespace)
            .filter(|_| self.node.is_synced());
        let denied = denied.ok_or(Failure::Node("starting"))?
            & (Capabilities::EVENTS | Capabilities::OUTGOING_HTTP);
        if !denied.is_empty() {
            return Err(Failure::Capability(denied));
        }
        let share = self
            .deliveries
            .take(&deliver.namespace, deliver.event.size());
        share.ok_or(Failure::Node("overloaded"))
    }
}

async fn perform(
    net: Arc<PodNet>,
    link: Arc<Link>,
    (deliver, role, may_batch): (Deliver, Role, bool),
    mut share: Share,
) {
    let origin = Origin {
        link: link.clone(),
        delivery: deliver.id,
    };
    let result = deliver::attempt(&net, (&deliver, role), origin, &mut share).await;
    let frame = result.unwrap_or_else(|failure| failure.of(deliver.id));
    let has_reply = matches!(&frame.frame, Some(NodeFrame::Delivered(one)) if one.reply.is_some());
    let offer = match may_batch && !has_reply {
        true => Outbox::offer_batched,
        false => Outbox::offer_for,
    };
    // A burst of large replies must not end the link. A link that makes no progress ends, and cancels this task.
    while !offer(&link.outbox, &deliver.namespace, &frame) {
        sleep(CONGESTED_PAUSE).await;
    }
}
