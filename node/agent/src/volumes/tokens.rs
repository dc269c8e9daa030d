//! Service account tokens in volumes, requested and then renewed well before they expire.
//!
//! No state is kept in memory: a token contains its issue and renewal times, and its file outlives the agent.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use euston_client::Api;
use euston_runtime::disk::on_disk;
use euston_shares::{Pool, Tenant};
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Pod, PodSpec, ServiceAccount, Volume};
use kube::api::PostParams;
use serde::Deserialize;
use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

/// The default lifetime in seconds.
const SECONDS_DEFAULT: i64 = 3_600;
/// A token is renewed after this share of its lifetime, as in the kubelet, and after a day at the
/// latest.
const RENEW_AFTER: f64 = 0.8;
pub(crate) const AGE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The share of the lifetime over which renewals are spread.
const SPREAD: f64 = 0.1;
/// A renewal that failed is tried again after this long: the old token is still good for a while.
pub(crate) const RETRY: Duration = Duration::from_secs(30);

/// Concurrent token requests. Thousands of pods may need one at once, and all requests of a node
/// share one connection with a thousand streams. Statuses and heartbeats would queue behind them
/// until the node counted as lost.
const ASKED_AT_ONCE: usize = 32;

static TURNS: LazyLock<Pool> = LazyLock::new(|| Pool::new(ASKED_AT_ONCE));

/// A token that a volume wants.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct TokenProjection {
    pub(crate) volume: String,
    /// Its file in the volume.
    pub(crate) path: String,
    audience: Option<String>,
    seconds: i64,
}

/// Tokens by volume and file.
pub(crate) type Tokens = HashMap<(String, String), Bytes>;

/// The tokens that volumes are made from.
pub(crate) fn wanted<'a>(volumes: impl IntoIterator<Item = &'a Volume>) -> Vec<TokenProjection> {
    let mut wanted = Vec::new();
    for volume in volumes {
        let sources = volume
            .projected
            .iter()
            .flat_map(|p| p.sources.iter().flatten());
        for token in sources.filter_map(|s| s.service_account_token.as_ref()) {
            wanted.push(TokenProjection {
                volume: volume.name.clone(),
                path: token.path.clone(),
                audience: token.audience.clone().filter(|a| !a.is_empty()),
                seconds: token.expiration_seconds.unwrap_or(SECONDS_DEFAULT),
            });
        }
    }
    wanted
}

/// When a token was made, and when it should be replaced.
#[derive(Deserialize)]
struct Times {
    iat: i64,
    exp: i64,
    #[serde(rename = "kubernetes.io", default)]
    kubernetes: Warning,
}

#[derive(Default, Deserialize)]
struct Warning {
    warnafter: Option<i64>,
}

/// How far the clocks of servers and nodes may differ, in seconds; servers allow for a minute.
const LEEWAY: i64 = 30;

/// The period in which a token is used, in Unix seconds: from its issue to its renewal. `None` if
/// it cannot be parsed. `seed` spreads renewals.
fn used(token: &[u8], seed: u64) -> Option<Range<i64>> {
    let token = std::str::from_utf8(token).ok()?;
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let times: Times = serde_json::from_slice(&payload).ok()?;
    let end = times.kubernetes.warnafter.unwrap_or(times.exp);
    let life = end.saturating_sub(times.iat).max(0);
    let spread = (seed % 1_000) as f64 / 1_000.0 * SPREAD;
    let after = (life as f64 * (RENEW_AFTER - spread)) as i64;
    let most = i64::try_from(AGE_MAX.as_secs()).unwrap_or(i64::MAX);
    Some(times.iat..times.iat + after.min(most))
}

/// Whether a token is usable now. One from the future is not: the clock was set back, and servers
/// reject it.
fn is_good(token: &[u8], seed: u64, now: i64) -> bool {
    used(token, seed).is_some_and(|used| used.start - LEEWAY <= now && now < used.end)
}

/// The tokens for a pod's volumes, and how long until the next is due. Existing ones are reused
/// unless they are due.
///
/// # Errors
/// A message for the pod's status, if the API issues none.
pub(crate) async fn get(
    client: &kube::Client,
    pod: &Pod,
    spec: &PodSpec,
    wanted: Vec<TokenProjection>,
    file: impl Fn(&TokenProjection) -> PathBuf,
) -> Result<(Tokens, Option<Duration>), String> {
    let seed = seed(pod);
    let mut tokens = Tokens::new();
    let mut due: Option<Duration> = None;
    for want in wanted {
        let now = jiff::Timestamp::now().as_second();
        let there = read(file(&want)).await;
        let token = match there.filter(|token| is_good(token, seed, now)) {
            Some(token) => token,
            None => request(client, pod, spec, &want).await?,
        };
        let left = match used(&token, seed) {
            // If the server's clock is the wrong one, it rejects the token once that is corrected.
            Some(used) if now < used.start - LEEWAY => 2 * LEEWAY,
            used => used.map_or(0, |used| used.end.saturating_sub(now)),
        };
        let left = Duration::from_secs(u64::try_from(left).unwrap_or_default()).max(RETRY);
        due = Some(due.map_or(left, |due| due.min(left)));
        tokens.insert((want.volume, want.path), token);
    }
    Ok((tokens, due))
}

fn seed(pod: &Pod) -> u64 {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    uid.bytes()
        .fold(0, |h: u64, b| h.wrapping_mul(31).wrapping_add(b.into()))
}

async fn read(path: PathBuf) -> Option<Bytes> {
    let read = on_disk(move || std::fs::read(path)).await;
    read.ok()?.ok().map(Bytes::from)
}

async fn request(
    client: &kube::Client,
    pod: &Pod,
    spec: &PodSpec,
    want: &TokenProjection,
) -> Result<Bytes, String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let account = spec.service_account_name.as_deref().unwrap_or("default");
    let ask = TokenRequest {
        spec: Some(TokenRequestSpec {
            audiences: want.audience.clone().map(|audience| vec![audience]),
            expiration_seconds: Some(want.seconds),
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: pod.metadata.name.clone(),
                uid: pod.metadata.uid.clone(),
            }),
            ..TokenRequestSpec::default()
        }),
        ..TokenRequest::default()
    };
    let _turn = TURNS.acquire(&Tenant::namespace(namespace), 1).await;
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
    let made = accounts
        .create_subresource::<_, TokenRequest>("token", account, &PostParams::default(), &ask)
        .await
        .map_err(|error| {
            format!("cannot get a token of the service account {namespace}/{account}: {error}")
        })?;
    made.status
        .and_then(|status| status.token)
        .map(Bytes::from)
        .ok_or_else(|| format!("the API server returned no token for {namespace}/{account}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn token(payload: &Value) -> Vec<u8> {
        format!("h.{}.s", URL_SAFE_NO_PAD.encode(payload.to_string())).into_bytes()
    }

    #[test]
    fn a_token_is_renewed_in_good_time() {
        let check = |payload: Value, seed: u64, expect: Option<i64>| {
            let end = used(&token(&payload), seed).map(|used| used.end);
            assert_eq!(end, expect, "{payload}");
        };
        check(json!({"iat": 1000, "exp": 2000}), 0, Some(1800));
        check(json!({"iat": 1000, "exp": 2000}), 500, Some(1750));
        check(json!({"iat": 1000, "exp": 2000}), 1_999, Some(1700));
        // Good for a year, and a warning after an hour.
        let year = json!({"iat": 1000, "exp": 31_536_000, "kubernetes.io": {"warnafter": 5000}});
        check(year, 0, Some(4200));
        check(json!({"iat": 0, "exp": 31_536_000}), 0, Some(86_400));
        check(json!({"iat": 2000, "exp": 1000}), 0, Some(2000));
        check(json!({"exp": 1000}), 0, None);
        assert_eq!(used(b"", 0), None);
        assert_eq!(used(b"\xff.\xff", 0), None);
    }

    #[test]
    fn a_token_is_good_from_when_it_was_made_by_the_clock_as_it_is_now() {
        let token = token(&json!({"iat": 1000, "exp": 2000}));
        for (now, good) in [(969, false), (970, true), (1799, true), (1800, false)] {
            assert_eq!(is_good(&token, 0, now), good, "{now}");
        }
    }

    #[test]
    fn volumes_say_which_tokens_they_want() {
        let spec: PodSpec = serde_json::from_value(json!({
            "containers": [],
            "volumes": [
                {"name": "a", "emptyDir": {}},
                {"name": "b", "projected": {"sources": [
                    {"serviceAccountToken": {"path": "token"}},
                    {"configMap": {"name": "x"}},
                    {"serviceAccountToken": {"path": "vault", "audience": "vault", "expirationSeconds": 600}},
                ]}},
            ],
        }))
        .unwrap();
        let want = |path: &str, audience: Option<&str>, seconds| TokenProjection {
            volume: "b".to_owned(),
            path: path.to_owned(),
            audience: audience.map(str::to_owned),
            seconds,
        };
        assert_eq!(
            wanted(spec.volumes.iter().flatten()),
            [
                want("token", None, 3_600),
                want("vault", Some("vault"), 600)
            ]
        );
    }

    #[tokio::test]
    async fn unanswered_requests_of_a_namespace_leave_turns_to_others() {
        let server = tower::service_fn(|request: http::Request<kube::client::Body>| async move {
            if request.uri().path().contains("/greedy/") {
                std::future::pending::<()>().await;
            }
            http::Response::builder()
                .status(403)
                .body(kube::client::Body::empty())
        });
        let client = kube::Client::new(server, "default");
        let want = TokenProjection {
            volume: "v".into(),
            path: "token".into(),
            audience: None,
            seconds: 600,
        };
        let ask = async |namespace: &str| {
            let mut pod = Pod::default();
            pod.metadata.namespace = Some(namespace.to_owned());
            request(&client, &pod, &PodSpec::default(), &want).await
        };
        let namespaces = std::iter::repeat_n("greedy", 2 * ASKED_AT_ONCE).chain(["quiet"]);
        let first = futures::future::select_all(namespaces.map(|name| Box::pin(ask(name))));
        let (answer, ..) = tokio::time::timeout(Duration::from_secs(20), first)
            .await
            .unwrap();
        assert!(answer.unwrap_err().contains("quiet/default"));
    }
}
