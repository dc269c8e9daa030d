//! The steps that every request takes before its handler, in kube-apiserver's order: authentication, audit, impersonation,
//! and priority and fairness.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use euston_access::{RequestAttributes, User};
use euston_model::error::{ApiError, Result};
use euston_model::review::Reviewer;
use http::request::Parts;

use super::codec::response_format::ResponseFormat;
use super::codec::{negotiate, respond};
use super::request_info::RequestInfo;
use super::serve::REQUEST_TIMEOUT;
use super::{Api, audited};
use crate::audit::{self, Record};
use crate::fairness;

/// A request may wait for this part of its timeout, as in Kubernetes.
pub(super) const WAIT_DIVISOR: u32 = 4;
/// For the response to invalid credentials.
pub(super) const UNAUTHENTICATED_DELAY_MAX: Duration = Duration::from_secs(1);

/// The user of an admitted request.
#[derive(Clone, Copy)]
pub(super) struct Requester<'a> {
    pub(super) user: &'a User,
    /// False if a priority level or the client itself limits its concurrency already.
    pub(super) needs_limit: bool,
}

impl Api {
    pub(super) async fn answer(&self, parts: Parts, body: Body) -> Response {
        let format = ResponseFormat::of(&parts.method, &parts.uri, &parts.headers);
        let info = RequestInfo::of(&parts);
        let (user, record) = self.identify(&parts, &info).await;
        let body = audited::request(record.as_ref(), &parts, &info, body);
        let work = pin!(self.admit(user, &parts, &info, body));
        let response = audit::scope(record.clone(), work).await;
        let response = audited::response(record, &info, response);
        format.apply(response).await
    }

    /// The user after impersonation, and the request's audit record.
    pub(super) async fn identify(
        &self,
        parts: &Parts,
        info: &RequestInfo,
    ) -> (Result<Arc<User>>, Option<Arc<Record>>) {
        let authenticated = self.access.authenticate(parts).await;
        let record = self.audit.as_ref().and_then(|log| {
            let user = authenticated.as_deref().ok();
            log.record(parts, user, &info.asked(parts), info.version())
        });
        let user = authenticated.and_then(|own| {
            let user = self.access.impersonate(own.clone(), &parts.headers)?;
            if let Some(record) = record.as_ref().filter(|_| !Arc::ptr_eq(&own, &user)) {
                record.set_impersonated(&user);
            }
            Ok(user)
        });
        (user, record)
    }

    async fn admit(
        &self,
        user: Result<Arc<User>>,
        parts: &Parts,
        info: &RequestInfo,
        body: Body,
    ) -> Response {
        let failure = |error: ApiError| error_response(&error, parts);
        let user = match user {
            Ok(user) => user,
            Err(error) => {
                if let Some(fairness) = &self.fairness {
                    fairness
                        .delay_unauthenticated(UNAUTHENTICATED_DELAY_MAX)
                        .await;
                }
                return failure(error);
            }
        };
        let timeout = info.query.duration("timeout").ok().flatten();
        let timeout = timeout.filter(|t| !t.is_zero() && *t < REQUEST_TIMEOUT);
        let request = fairness::Request {
            user: &user,
            asked: info.asked(parts),
            is_internal: fairness::is_component(&user)
                && parts.extensions.get::<Arc<User>>().is_some(),
            has_budget: true,
            objects: (!info.is_connection()).then(|| self.objects_read(info)),
            wait_max: timeout.unwrap_or(REQUEST_TIMEOUT) / WAIT_DIVISOR,
        };
        let ticket = self.fairness.as_ref().map(|f| f.classify(&request));
        let ticket = match ticket.transpose() {
            Ok(ticket) => ticket,
            Err(error) => return failure(error),
        };
        let requester = Requester {
            user: &user,
            needs_limit: ticket
                .as_ref()
                .is_none_or(|t| t.is_exempt() && !request.is_internal),
        };
        let handler = pin!(self.route(requester, parts, info, body));
        let Some(mut ticket) = ticket else {
            return handler.await.unwrap_or_else(failure);
        };
        let result = match ticket.admit(&request).await {
            Ok(()) => ticket.run(handler).await,
            Err(error) => Err(error),
        };
        ticket.finish(result.unwrap_or_else(failure), info.is_long_running())
    }

    /// An upper estimate of the objects that a request reads.
    fn objects_read(&self, info: &RequestInfo) -> u64 {
        let (Some(target), Some("list"), None) = (&info.target, info.verb, info.query.one_name())
        else {
            return 1;
        };
        let table = self.registry.table().now();
        let row = table.find(&target.group, &target.version, &target.resource);
        let stored = row.map_or(1, |row| row.cache.snapshot().len() as u64);
        let selects = info
            .query
            .get("labelSelector")
            .or(info.query.get("fieldSelector"));
        match info.query.number("limit") {
            Ok(Some(limit @ 1..)) if selects.is_none() => stored.min(limit),
            _ => stored,
        }
    }

    /// Authorizes a request and records the decision for the audit log.
    pub(super) fn authorize(&self, user: &User, asked: &RequestAttributes<'_>) -> Result<()> {
        let result = self.access.authorize(user, asked);
        let decision = if result.is_ok() { "allow" } else { "forbid" };
        audit::annotate(Record::DECISION, || decision.to_owned());
        audit::annotate(Record::REASON, || self.access.decide(user, asked).reason);
        result
    }
}

/// The response for an error, which is also recorded.
pub(super) fn error_response(error: &ApiError, parts: &Parts) -> Response {
    if let Some(record) = audit::current() {
        record.set_error(error);
    }
    respond::error(error, negotiate::plain(&parts.headers))
}
