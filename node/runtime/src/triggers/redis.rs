//! Spin's Redis trigger: one subscription for each server, whose messages are handled in order.

use super::connection::Connection;
use super::inbox::{Call, Inbox};
use super::{Components, TriggerContext, TriggerTask};
use crate::error::ConfigResult;
use euston_sandbox::Message;
use euston_sandbox::databases::{DatabasePools, Error, redis};
use std::collections::BTreeMap;

struct Subscription {
    /// May contain a password.
    address: String,
    /// Component IDs by channel.
    handlers: BTreeMap<String, Vec<String>>,
    pools: DatabasePools,
}

pub(super) fn plan(context: &TriggerContext<'_>) -> ConfigResult<Vec<TriggerTask>> {
    let mut servers = BTreeMap::<String, BTreeMap<String, Vec<String>>>::new();
    for trigger in &context.app.redis {
        let address = context.variables.expand(&trigger.address)?;
        redis::check_address(&address)
            .map_err(|error| format!("Redis trigger {:?}: {error}", trigger.id))?;
        let channel = context.variables.expand(&trigger.channel)?;
        servers
            .entry(address)
            .or_default()
            .entry(channel)
            .or_default()
            .push(trigger.component.clone());
    }
    let task = |(address, handlers)| -> TriggerTask {
        let subscription = Subscription {
            address,
            handlers,
            pools: context.resources.pools(),
        };
        Box::new(move |components, connection| Box::pin(subscription.run(components, connection)))
    };
    Ok(servers.into_iter().map(task).collect())
}

impl Subscription {
    async fn run(self, components: Components, connection: Connection) {
        let (inbox, handling) = Inbox::new(&connection);
        let reading = async {
            connection
                .maintain("Redis", || self.receive(&components, &connection, &inbox))
                .await;
            drop(inbox);
        };
        tokio::join!(reading, handling);
    }

    async fn receive(
        &self,
        components: &Components,
        connection: &Connection,
        inbox: &Inbox,
    ) -> Result<(), Error> {
        let (channels, closing) = (
            Vec::from_iter(self.handlers.keys().cloned()),
            &connection.closing,
        );
        let subscribing = self.pools.subscribe(&self.address, &channels);
        let Some(mut messages) = closing.run_until_cancelled(subscribing).await.transpose()? else {
            return Ok(());
        };
        connection.subscribed(&format!("Redis channels {channels:?}"));
        while let Some(message) = closing.run_until_cancelled(messages.next()).await {
            let redis::Message { channel, payload } = message?;
            let mut calls = Vec::new();
            for id in self.handlers.get(&channel).into_iter().flatten() {
                calls.extend(components.get(id).map(|component| Call {
                    id: id.clone(),
                    component: component.clone(),
                    message: Message::Redis(payload.clone()),
                }));
            }
            inbox
                .push(format!("channel {channel:?}"), calls, payload.len())
                .await;
        }
        Ok(())
    }
}
