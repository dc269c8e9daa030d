//! The steps of an order. Each can be repeated after a failure.

use std::collections::BTreeSet;

use anyhow::Context;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType,
    Identifier, NewOrder, Order,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::session::Session;
use crate::solver::Challenge;

/// Creates an order, if possible as the successor of the certificate `replaces` (RFC 9773, 5).
pub(crate) async fn place(
    session: &Session,
    account: &Account,
    hosts: &BTreeSet<String>,
    replaces: Option<&CertificateIdentifier<'static>>,
) -> Result<Order, instant_acme::Error> {
    let identifiers: Vec<_> = hosts.iter().cloned().map(Identifier::Dns).collect();
    if let Some(id) = replaces {
        let renewal = NewOrder::new(&identifiers).replaces(id.clone());
        match account.new_order(&renewal).await {
            // The CA lacks the extension, or the certificate is already replaced or belongs to another account.
            Err(_) if !session.last().is_transient => {}
            result => return result,
        }
    }
    account.new_order(&NewOrder::new(&identifiers)).await
}

/// The challenges that must be served before [`validate`]; the CA may have valid authorizations.
pub(crate) async fn challenges(order: &mut Order) -> anyhow::Result<Vec<Challenge>> {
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
    Ok(challenges)
}

/// Has the CA validate the challenges that it has not begun to.
pub(crate) async fn validate(order: &mut Order) -> Result<(), instant_acme::Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
    }
    Ok(())
}

/// The certificate signing request, in DER.
pub(crate) fn signing_request(
    hosts: &BTreeSet<String>,
    key: &str,
) -> Result<Vec<u8>, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::from_iter(hosts.iter().cloned()))?;
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(&KeyPair::from_pem(key)?)?;
    Ok(request.der().to_vec())
}

/// Whether `chain` begins with a certificate for `key`. Both are in PEM.
pub(crate) fn is_for_key(chain: &str, key: &str) -> bool {
    let leaf = CertificateDer::from_pem_slice(chain.as_bytes());
    let (Ok(leaf), Ok(key)) = (leaf, PrivateKeyDer::from_pem_slice(key.as_bytes())) else {
        return false;
    };
    CertifiedKey::from_der(vec![leaf], key, &rustls::crypto::ring::default_provider()).is_ok()
}

/// The CA's reason is in the challenge, and not in the order.
pub(crate) async fn failed_validation(order: &mut Order) -> Option<String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_for_another_key_is_detected() {
        let [own, other] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let chain = CertificateParams::default()
            .self_signed(&own)
            .unwrap()
            .pem();
        assert!(is_for_key(&chain, &own.serialize_pem()));
        assert!(!is_for_key(&chain, &other.serialize_pem()));
        assert!(!is_for_key("<html>", &own.serialize_pem()));
    }
}
