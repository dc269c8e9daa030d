//! Deletes expired bootstrap tokens. They no longer authenticate, so this only removes clutter and
//! keeps them from being mistaken for valid ones. See
//! <https://kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens/#token-management>.

use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::NAMESPACE_SYSTEM;
use euston_client::{Api, Informer, Next, ObjectKey, Selection, WorkQueue};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Preconditions};

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::run::{Reconcile, run_controller};

const WORKERS: usize = 1;
/// The field selector for bootstrap token Secrets.
const TOKENS: &str = "type=bootstrap.kubernetes.io/token";
/// The data key that holds the expiry time, in RFC 3339.
const EXPIRATION: &str = "expiration";

struct Controller {
    shared: Arc<Shared>,
    tokens: Informer<Secret>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    let client = shared.client.clone();
    let tokens = Informer::<Secret>::builder(Api::namespaced(client, NAMESPACE_SYSTEM))
        .select(Selection::fields(TOKENS))
        .start(shared.shutdown.clone());
    tokens.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(secret) = delta.new {
                queue.add(ObjectKey::of(&secret.metadata));
            }
        }
    });
    let controller = Controller {
        tokens,
        shared: shared.clone(),
    };
    run_controller("token-cleaner", queue, WORKERS, &shared, controller).await;
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(secret) = self.tokens.get_key(key) else {
            return Ok(Next::Done);
        };
        let Some(left) = left(&secret, self.shared.clock.now()) else {
            return Ok(Next::Done);
        };
        if !left.is_zero() {
            return Ok(Next::After(left));
        }
        // The expiry may have been extended since the Secret was read.
        let preconditions = Preconditions {
            uid: secret.metadata.uid.clone(),
            resource_version: secret.metadata.resource_version.clone(),
        };
        let params = DeleteParams::default().preconditions(preconditions);
        let api: Api<Secret> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        unless_gone(api.delete(&key.name, &params).await)
            .attempting(|| format!("delete the expired bootstrap token {key}"))?;
        Ok(Next::Done)
    }
}

/// The time until the token expires. `None` if its expiry is absent or invalid.
fn left(token: &Secret, now: Timestamp) -> Option<Duration> {
    let end = token.data.as_ref()?.get(EXPIRATION)?;
    let end: Timestamp = std::str::from_utf8(&end.0).ok()?.parse().ok()?;
    // A token that a wrong clock rejects is valid again after the correction.
    let created = token.metadata.creation_timestamp.as_ref();
    let now = created.map_or(now, |at| crate::clock::without_jumps(at.0, now));
    Some(Duration::try_from(end.duration_since(now)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::at;
    use k8s_openapi::ByteString;

    #[test]
    fn a_token_is_good_until_its_end() {
        let second = |n| Some(Duration::from_secs(n));
        for (end, expect) in [
            (Some(at(130).to_string()), second(30)),
            (Some(at(100).to_string()), second(0)),
            (Some(at(5).to_string()), second(0)),
            (Some("tomorrow".to_owned()), None),
            (None, None),
        ] {
            let end = end.map(|end| (EXPIRATION.to_owned(), ByteString(end.into_bytes())));
            let token = Secret {
                data: Some(end.clone().into_iter().collect()),
                ..Secret::default()
            };
            assert_eq!(left(&token, at(100)), expect, "{end:?}");
        }
    }
}
