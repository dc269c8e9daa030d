//! The temporary Ingress whose paths are the challenges of one order. Gateways respond with the name of the backend.

use euston_api::ingress::{ACME_CHALLENGE_GROUP, ACME_CHALLENGE_KIND, CLASS};
use euston_gateway::annotations::SOLVER_FOR;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

pub(crate) struct Challenge {
    pub(crate) host: String,
    pub(crate) token: String,
    pub(crate) key_authorization: String,
}

/// The Secret that an Ingress is a solver for.
pub(crate) fn secret_of(ingress: &Ingress) -> Option<&String> {
    ingress.metadata.annotations.as_ref()?.get(SOLVER_FOR)
}

/// The name of an order's solver. A CA may return the same order for two Secrets with the same hosts.
pub(crate) fn name(secret: &str, order_url: &str) -> String {
    let digest = Sha256::digest(format!("{secret} {order_url}"));
    format!("acme-solver-{}", hex::encode(&digest[..5]))
}

/// The solver for `secret`. It is deleted with `owner` at the latest.
pub(crate) fn ingress(
    owner: &ObjectReference,
    secret: &str,
    order_url: &str,
    challenges: &[Challenge],
) -> serde_json::Result<Ingress> {
    let rule = |challenge: &Challenge| {
        let resource = json!({
            "apiGroup": ACME_CHALLENGE_GROUP,
            "kind": ACME_CHALLENGE_KIND,
            "name": challenge.key_authorization,
        });
        json!({"host": challenge.host, "http": {"paths": [{
            "path": format!("/.well-known/acme-challenge/{}", challenge.token),
            "pathType": "Exact",
            "backend": {"resource": resource},
        }]}})
    };
    serde_json::from_value(json!({
        "metadata": {
            "name": name(secret, order_url),
            "annotations": {SOLVER_FOR: secret},
            "ownerReferences": [{"apiVersion": owner.api_version, "kind": owner.kind, "name": owner.name, "uid": owner.uid}],
        },
        "spec": {"ingressClassName": CLASS, "rules": challenges.iter().map(rule).collect::<Value>()},
    }))
}
