//! Fetches the discovery documents of aggregated API servers and checks their availability.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use euston_access::User;
use euston_access::user::MASTERS;
use euston_api::time::whole_seconds;
use euston_kinds::apiregistration::AVAILABLE;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::options::WriteOptions;
use futures::future::join_all;
use http::header::ACCEPT;
use http::{HeaderValue, Request};
use http_body_util::{BodyExt, Empty, Limited};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIResourceList, Time};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{
    APIService, APIServiceCondition,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Aggregated, Remote, Version, show_user};
use crate::registry::{Precondition, Registry};
use crate::resources::table::ServedResource;
use crate::storage::ObjectKey;

/// The check interval for available servers, as in Kubernetes.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// The check interval for unavailable servers.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// The timeout of a discovery request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a discovery response, which normally has a few KiB.
const LIST_BYTES_MAX: usize = 4 << 20;

/// The user name for this server's own requests.
const OWN_NAME: &str = "system:kube-aggregator";

/// The status, reason and message of the `Available` condition.
type State = (bool, &'static str, String);

/// Checks the APIServices in `services` until `shutdown`.
pub async fn run(
    aggregated: Arc<Aggregated>,
    registry: Arc<Registry>,
    services: ServedResource,
    shutdown: CancellationToken,
) {
    let mut changed = services.cache.subscribe();
    let mut remotes: Vec<Arc<Remote>> = Vec::new();
    let mut next = Instant::now();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = changed.changed() => {
                if changed.is_err() {
                    return;
                }
                // The status writes below also cause a change. They need no new check.
                let now = aggregated.index.now().all();
                if now.len() == remotes.len() && now.iter().zip(&remotes).all(|(a, b)| Arc::ptr_eq(a, b)) {
                    continue;
                }
            }
            () = tokio::time::sleep_until(next) => {}
        }
        remotes = aggregated.index.now().all();
        let looks = remotes.iter().map(|remote| look(&aggregated, remote));
        let seen = join_all(looks).await;
        let mut pause = match seen.iter().all(|(state, _)| state.0) {
            true => LOOK_EVERY,
            false => LOOK_AGAIN,
        };
        for (remote, (state, _)) in remotes.iter().zip(&seen) {
            if registry.storage().leads()
                && let Err(error) = note(&registry, &services, remote, state).await
            {
                let name = &remote.name;
                tracing::warn!(name, %error, "failed to update the availability of an APIService; retrying");
                pause = LOOK_AGAIN;
            }
        }
        aggregated.tell(seen.into_iter().filter_map(|(_, told)| told).collect());
        next = Instant::now() + pause;
    }
}

/// Checks one server. The `Version` is `None` if there is nothing to add to discovery.
async fn look(aggregated: &Aggregated, remote: &Remote) -> (State, Option<Version>) {
    if aggregated.is_own(&remote.group, &remote.version) {
        let why = "this API server serves the group itself".to_owned();
        return ((true, "Local", why), None);
    }
    let (state, resources) = match ask(aggregated, remote).await {
        Ok(resources) => {
            let passed = "all checks passed".to_owned();
            ((true, "Passed", passed), Some(resources))
        }
        Err((reason, message)) => ((false, reason, message), None),
    };
    let told = Version {
        group: remote.group.clone(),
        version: remote.version.clone(),
        resources,
    };
    (state, Some(told))
}

/// Fetches a server's discovery document.
async fn ask(
    aggregated: &Aggregated,
    remote: &Remote,
) -> std::result::Result<APIResourceList, (&'static str, String)> {
    let missing = aggregated.caller.look(&remote.service);
    missing.map_err(|missing| (missing.reason, missing.message))?;
    let path = remote.path();
    let asked = async {
        let body = Empty::<Bytes>::new().map_err(|never| match never {});
        let mut request = Request::get(format!("https://{}{path}", remote.service.name))
            .body(body.boxed_unsync())
            .map_err(|error| error.to_string())?;
        let headers = request.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        let own = User::known(OWN_NAME, [MASTERS.to_owned()]);
        show_user(headers, &own).map_err(|error| error.to_string())?;
        let answer = aggregated.send(remote, request, TIMEOUT).await?;
        let status = answer.status();
        if !status.is_success() {
            return Err(format!("bad status: {status}"));
        }
        let body = Limited::new(answer.into_body(), LIST_BYTES_MAX).collect();
        let body = body.await.map_err(|error| error.to_string())?.to_bytes();
        serde_json::from_slice(&body).map_err(|error| error.to_string())
    };
    let answer = tokio::time::timeout(TIMEOUT, asked).await;
    answer
        .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
        .map_err(|why| {
            let why = format!("failing or missing response from {path}: {why}");
            ("FailedDiscoveryCheck", why)
        })
}

/// Writes the `Available` condition.
async fn note(
    registry: &Registry,
    services: &ServedResource,
    remote: &Remote,
    state: &State,
) -> Result<()> {
    let now = whole_seconds(euston_clock::now());
    let key = ObjectKey::new(None, &remote.name);
    let options = WriteOptions::default();
    let noted = registry.update(
        services.resource(),
        &key,
        Part::Status,
        &options,
        |old, _| {
            let service = old.as_any().downcast_ref::<APIService>();
            let service = service
                .ok_or_else(|| ApiError::internal("the stored object is not an APIService"))?;
            let new = with_condition(service, state, &now);
            Ok((Box::new(new), Precondition::default(), Vec::new()))
        },
    );
    match noted.await {
        Err(error) if error.code != 404 => Err(error),
        _ => Ok(()),
    }
}

fn with_condition(service: &APIService, state: &State, now: &Time) -> APIService {
    let (answers, reason, message) = state;
    let status = if *answers { "True" } else { "False" };
    let mut service = service.clone();
    let conditions = service.status.get_or_insert_default();
    let conditions = conditions.conditions.get_or_insert_default();
    let old = conditions.iter().position(|c| c.type_ == AVAILABLE);
    let old = old.map(|at| conditions.remove(at));
    let since = old.filter(|old| old.status == status);
    let since = since.and_then(|old| old.last_transition_time);
    conditions.push(APIServiceCondition {
        type_: AVAILABLE.to_owned(),
        status: status.to_owned(),
        reason: Some((*reason).to_owned()),
        message: Some(message.clone()),
        last_transition_time: since.or_else(|| Some(now.clone())),
    });
    service
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn a_condition_keeps_its_time_until_it_changes() {
        let at = |second: i64| whole_seconds(Timestamp::from_second(second).unwrap());
        let mut service = APIService::default();
        for (now, answers, since) in [
            (1, true, 1),
            (2, true, 1),
            (3, false, 3),
            (4, false, 3),
            (5, true, 5),
        ] {
            let state = (answers, "Why", "so".to_owned());
            service = with_condition(&service, &state, &at(now));
            let status = service.status.clone().unwrap_or_default();
            let conditions = status.conditions.unwrap_or_default();
            assert_eq!(conditions.len(), 1);
            assert_eq!(conditions[0].last_transition_time, Some(at(since)), "{now}");
            assert_eq!(conditions[0].status == "True", answers);
        }
    }
}
