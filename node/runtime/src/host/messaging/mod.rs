//! `wasmcloud:messaging` for one container, through the dispatcher on the control plane's leader.

mod client;

pub(crate) use client::{Client, Subscription};

use crate::fencing;
use crate::host::outbound::Outbound;
use async_trait::async_trait;
use euston_events::messaging::{Message, Operation, is_subject};
use euston_network::SendError;
use euston_network::netpolicy::{Flow, Peer, Protocol};
use euston_sandbox::messaging::{BrokerMessage, Error, Messaging};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// NetworkPolicies see a message as a connection from its sender to this port of its receiver. It is the port of NATS.
const POLICY_PORT: u16 = 4222;
/// The most publishes, and the most requests, that a container has in progress.
const CALLS_MAX: usize = 1024;

/// The subjects of a namespace, as one of its containers uses them.
pub(crate) struct PodMessaging {
    client: Arc<Client>,
    network: Arc<Outbound>,
    publishes: Semaphore,
    requests: Semaphore,
}

impl PodMessaging {
    pub(crate) fn new(client: &Arc<Client>, network: &Arc<Outbound>) -> Self {
        Self {
            client: client.clone(),
            network: network.clone(),
            publishes: Semaphore::new(CALLS_MAX),
            requests: Semaphore::new(CALLS_MAX),
        }
    }

    /// A subscription that is not registered yet. `receiver` must not block.
    pub(crate) fn subscription(
        &self,
        patterns: Vec<String>,
        group: Option<String>,
        receiver: impl Fn(Message) + Send + Sync + 'static,
    ) -> Subscription {
        let namespace = &self.network.caller.namespace;
        self.client
            .subscription(namespace, patterns, group, receiver)
    }

    /// Checks a message for the container's handler against the NetworkPolicies.
    pub(crate) async fn admit(&self, message: &Message) -> Result<(), SendError> {
        let policies = self.network.net.policies();
        let to = policies.peer(self.network.caller.ip);
        let Some(from) = Peer::from_wire(&message.sender) else {
            return Err(SendError::Denied {
                to: to.to_string(),
                why: "the sender is unknown".into(),
            });
        };
        let flow = Flow {
            from,
            to,
            port: POLICY_PORT,
            protocol: Protocol::Tcp,
        };
        policies.admit(&flow).await
    }

    /// Returns whether the message has had subscribers.
    async fn send(&self, message: BrokerMessage) -> Result<bool, Error> {
        let network = &self.network;
        let message = Message {
            subject: message.subject,
            reply_to: message.reply_to,
            body: message.body.into(),
            sender: network.net.policies().peer(network.caller.ip).to_wire(),
        };
        if !message.is_valid() {
            return Err(Error::SubjectInvalid);
        }
        if let Some(permission) = &network.permission {
            fencing::permitted(&**permission).await;
        }
        let operation = Operation::Publish(message);
        self.client.call(&network.caller.namespace, operation).await
    }
}

/// The message as a guest gets it.
pub(crate) fn for_guest(message: Message) -> BrokerMessage {
    BrokerMessage {
        subject: message.subject,
        body: message.body.into(),
        reply_to: message.reply_to,
    }
}

#[async_trait]
impl Messaging for PodMessaging {
    async fn publish(&self, message: BrokerMessage) -> Result<(), Error> {
        let _permit = self.publishes.try_acquire().or(Err(Error::Overloaded))?;
        self.send(message).await.map(drop)
    }

    async fn request(
        &self,
        subject: String,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<BrokerMessage, Error> {
        if !is_subject(&subject) {
            return Err(Error::SubjectInvalid);
        }
        let _permit = self.requests.try_acquire().or(Err(Error::Overloaded))?;
        // Only the receivers of the request learn this subject, so NetworkPolicies need not check the reply.
        let inbox = format!("_INBOX.{:032x}", rand::random::<u128>());
        let (sender, mut replies) = mpsc::channel(1);
        let mut subscription = self.subscription(vec![inbox.clone()], None, move |reply| {
            let _ = sender.try_send(reply);
        });
        let request = BrokerMessage {
            subject,
            body,
            reply_to: Some(inbox),
        };
        let exchange = async {
            subscription.register().await?;
            if !self.send(request).await? {
                return Err(Error::NoResponders);
            }
            tokio::select! {
                reply = replies.recv() => reply.map(for_guest).ok_or(Error::Unavailable),
                never = subscription.renew(&|_| {}) => match never {},
            }
        };
        let ended = tokio::time::timeout(timeout, exchange).await;
        ended.unwrap_or(Err(Error::Timeout))
    }
}
