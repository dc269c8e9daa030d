//! One order, from its creation to the certificate.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail};
use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus,
    RetryPolicy,
};

use crate::solver::Challenge;

const POLLING: RetryPolicy = RetryPolicy::new()
    .backoff(1.5)
    .timeout(Duration::from_secs(60));

/// A certificate chain and its key, in PEM.
pub(crate) struct Issued {
    pub(crate) chain: String,
    pub(crate) key: String,
}

/// Creates an order. Returns the challenges that must be served before [`finish`]; the CA may have valid authorizations.
pub(crate) async fn begin(
    account: &Account,
    hosts: &BTreeSet<String>,
) -> anyhow::Result<(Order, Vec<Challenge>)> {
    let identifiers: Vec<_> = hosts.iter().cloned().map(Identifier::Dns).collect();
    let mut order = account.new_order(&NewOrder::new(&identifiers)).await?;
    let mut challenges = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let host = authorization.identifier().to_string();
        let challenge = authorization.challenge(ChallengeType::Http01);
        let challenge =
            challenge.with_context(|| format!("the CA offers no HTTP-01 challenge for {host}"))?;
        challenges.push(Challenge {
            host,
            token: challenge.token.clone(),
            key_authorization: challenge.key_authorization().as_str().to_owned(),
        });
    }
    Ok((order, challenges))
}

/// Has the CA validate the challenges and issue a certificate for a new key.
pub(crate) async fn finish(mut order: Order) -> anyhow::Result<Issued> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
        {
            challenge.set_ready().await?;
        }
    }
    let status = order.poll_ready(&POLLING).await;
    if !matches!(status, Ok(OrderStatus::Ready)) {
        if let Some(problem) = failed_validation(&mut order).await {
            bail!(problem);
        }
        bail!("the order is {:?}", status?);
    }
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&POLLING).await?;
    Ok(Issued { chain, key })
}

/// The CA's reason is in the challenge, and not in the order.
async fn failed_validation(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let state = authorization.refresh().await.ok()?;
        if let Some(problem) = state.challenges.iter().find_map(|one| one.error.as_ref()) {
            return Some(format!(
                "the validation of {} failed: {problem}",
                state.identifier()
            ));
        }
    }
    None
}
