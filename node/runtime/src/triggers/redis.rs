//! Spin's Redis trigger: one subscription for each server, whose messages are handled in order.

use super::reconnect;
use super::{Components, LOG_CONTEXT, TriggerContext, TriggerTask};
use crate::error::ConfigResult;
use euston_retry::Backoff;
use euston_sandbox::databases::{DatabasePools, Error, redis};
use euston_sandbox::{HandleError, LogLevel, Message, Output};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;

struct Subscription {
    /// May contain a password.
    address: String,
    /// Component IDs by channel.
    handlers: BTreeMap<String, Vec<String>>,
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
        let subscription = Subscription { address, handlers };
        let (pools, output) = (context.resources.pools(), context.resources.output.clone());
        Box::new(move |components| Box::pin(run(subscription, components, pools, output)))
    };
    Ok(servers.into_iter().map(task).collect())
}

/// Stays subscribed until the container stops.
async fn run(
    subscription: Subscription,
    components: Components,
    pools: DatabasePools,
    output: Arc<dyn Output>,
) {
    let mut backoff = reconnect::BACKOFF;
    while let Err(error) = receive(&subscription, &components, &pools, &*output, &mut backoff).await
    {
        reconnect::wait(&mut backoff, "Redis", &error, &*output).await;
    }
}

async fn receive(
    subscription: &Subscription,
    components: &Components,
    pools: &DatabasePools,
    output: &dyn Output,
    backoff: &mut Backoff,
) -> Result<(), Error> {
    let channels: Vec<_> = subscription.handlers.keys().cloned().collect();
    let mut messages = pools.subscribe(&subscription.address, &channels).await?;
    output.log(
        LogLevel::Info,
        LOG_CONTEXT,
        &format!("subscribed to the Redis channels {channels:?}"),
    );
    backoff.reset();
    loop {
        let redis::Message { channel, payload } = messages.next().await?;
        let mut calls = Vec::new();
        for id in subscription.handlers.get(&channel).into_iter().flatten() {
            if let Some(component) = components.get(id) {
                let call = component.deliver(Message::Redis(payload.clone()));
                calls.push(async move { (id, call.await) });
            }
        }
        for (id, result) in join_all(calls).await {
            match result {
                Ok(()) => {}
                Err(HandleError::Stopped) => return Ok(()),
                Err(error) => output.log(
                    LogLevel::Error,
                    LOG_CONTEXT,
                    &format!(
                        "component {id:?} failed on a message of channel {channel:?}: {error}"
                    ),
                ),
            }
        }
    }
}
