//! Authorizes requests to the event routes.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use axum::Router;
use axum::response::Response;
use euston_events::config::Name;
use euston_management::{failure, is_allowed};
use euston_tls::PeerIdentity;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde_json::json;

/// A review costs more than storing an event, so a positive one is reused for up to this long.
const REVIEW_TTL: Duration = Duration::from_secs(1);
const REVIEWS_MAX: usize = 1024;

/// A verb on a subresource of one object.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Right {
    pub(crate) verb: &'static str,
    pub(crate) group: &'static str,
    pub(crate) resource: &'static str,
    pub(crate) subresource: &'static str,
    pub(crate) name: Name,
}

/// Everything that a review depends on.
#[derive(PartialEq, Eq, Hash)]
struct Review {
    right: Right,
    certificate: Option<(String, Vec<String>)>,
    authorization: Vec<HeaderValue>,
}

impl Review {
    /// `None` for a request that impersonates another user.
    fn of(caller: &Parts, right: &Right) -> Option<Self> {
        let mut names = caller.headers.keys();
        if names.any(|name| name.as_str().starts_with("impersonate-")) {
            return None;
        }
        let peer = caller.extensions.get::<PeerIdentity>();
        Some(Self {
            right: right.clone(),
            certificate: peer.map(|peer| (peer.common_name.clone(), peer.organizations.clone())),
            authorization: Vec::from_iter(caller.headers.get_all(AUTHORIZATION).iter().cloned()),
        })
    }
}

pub(crate) struct Access {
    api: Router,
    /// Positive reviews, and when they all expire.
    allowed: Mutex<(HashSet<Review>, Instant)>,
}

impl Access {
    pub(crate) fn new(api: Router) -> Self {
        Self {
            api,
            allowed: Mutex::new((HashSet::new(), Instant::now())),
        }
    }

    pub(crate) async fn require(&self, caller: &Parts, right: Right) -> Result<(), Response> {
        let review = Review::of(caller, &right);
        if review.as_ref().is_some_and(|one| self.is_cached(one)) {
            return Ok(());
        }
        let attributes = json!({
            "verb": right.verb, "group": right.group, "resource": right.resource, "subresource": right.subresource,
            "namespace": right.name.namespace, "name": right.name.name,
        });
        if !Box::pin(is_allowed(&self.api, caller, &attributes)).await? {
            let why = format!(
                "this requires the right to {} {}/{} in the namespace {:?}",
                right.verb, right.resource, right.subresource, right.name.namespace
            );
            return Err(failure(StatusCode::FORBIDDEN, &why));
        }
        let (reviews, _) = &mut *self.allowed.lock();
        if reviews.len() < REVIEWS_MAX {
            reviews.extend(review);
        }
        Ok(())
    }

    fn is_cached(&self, review: &Review) -> bool {
        let (reviews, expiry) = &mut *self.allowed.lock();
        let now = Instant::now();
        if *expiry <= now {
            reviews.clear();
            *expiry = now + REVIEW_TTL;
        }
        reviews.contains(review)
    }
}
