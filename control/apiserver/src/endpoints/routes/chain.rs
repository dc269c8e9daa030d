//! The steps before a route's handler, in the order of [`filters`](crate::endpoints::filters). They read only this server's
//! caches, and so need no quorum.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use euston_access::user::{AUTHENTICATED, MASTERS};
use euston_access::{RequestAttributes, User};
use euston_model::error::{ApiError, Result};
use euston_tls::PeerIdentity;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use tokio::time::timeout;

use super::caller::{Caller, Context, forbidden};
use super::outcome::Outcome;
use super::route::{Access, Flow, Object, Right, Route};
use crate::audit::Record;
use crate::endpoints::Api;
use crate::endpoints::codec::negotiate::Encoding;
use crate::endpoints::codec::respond;
use crate::endpoints::filters::{UNAUTHENTICATED_DELAY_MAX, WAIT_DIVISOR};
use crate::endpoints::serve::REQUEST_TIMEOUT;
use crate::fairness::{self, Ticket};

/// The annotation with [`Route::action`].
const ACTION: &str = "euston.dev/action";
/// For the body of a refused request.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
/// Every authenticated user has it. An anonymous one needs it in addition to a route's right.
const BASIC_RIGHT: Right = Right::new("create", "authorization.k8s.io", "selfsubjectaccessreviews");

pub(super) type Handler = dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync;

/// One request to a route.
pub(super) struct Chain<'a> {
    pub(super) api: &'a Api,
    pub(super) route: &'a Route,
    pub(super) handler: &'a Handler,
}

/// The users of a request, as far as they were accepted.
#[derive(Default)]
struct Identity {
    authenticated: Option<Arc<User>>,
    impersonated: Option<Arc<User>>,
}

impl Chain<'_> {
    pub(super) async fn serve(&self, object: Object, request: Request) -> Response {
        let (mut parts, body) = request.into_parts();
        let mut identity = Identity::default();
        let user = match self.identify(&parts, &mut identity).await {
            Ok(user) => user,
            Err(error) => {
                let outcome = self.record(&mut parts, &identity, &object, false);
                if let Some(fairness) = &self.api.fairness {
                    Box::pin(fairness.delay_unauthenticated(UNAUTHENTICATED_DELAY_MAX)).await;
                }
                return Box::pin(self.refuse(&error, outcome, body)).await;
            }
        };
        let outcome = self.record(&mut parts, &identity, &object, self.route.is_routine);
        let caller = Caller(Arc::new(Context {
            user,
            object,
            access: self.api.access.clone(),
            outcome: outcome.clone(),
        }));
        let ticket = match self.admit(&caller, &parts).await {
            Ok(ticket) => ticket,
            Err(error) => return Box::pin(self.refuse(&error, outcome, body)).await,
        };
        if let Err(error) = self.authorize(&caller, &parts) {
            drop(ticket);
            let outcome =
                outcome.or_else(|| self.record(&mut parts, &identity, &caller.0.object, false));
            return Box::pin(self.refuse(&error, outcome, body)).await;
        }
        if let Some(outcome) = &outcome {
            outcome
                .record
                .annotate(Record::DECISION, "allow".to_owned());
        }
        let has_body = parts.method != Method::HEAD;
        parts.extensions.insert(caller);
        let mut response = self.run(ticket, Request::from_parts(parts, body)).await;
        let Some(outcome) = outcome else {
            return response;
        };
        self.record_response(&outcome, &mut response);
        if has_body {
            outcome.follow(response)
        } else {
            response
        }
    }

    /// The effective user.
    async fn identify(&self, parts: &Parts, identity: &mut Identity) -> Result<Arc<User>> {
        let authenticated = self.api.access.authenticate(parts).await;
        identity.authenticated = authenticated.as_ref().ok().cloned();
        if !self.route.access.is_by_user() {
            return Ok(authenticated.unwrap_or_else(|_| Arc::new(User::anonymous())));
        }
        let own = authenticated?;
        let user = self.api.access.impersonate(own.clone(), &parts.headers)?;
        identity.impersonated = (!Arc::ptr_eq(&own, &user)).then(|| user.clone());
        Ok(user)
    }

    /// What audit policies and FlowSchemas match.
    fn attributes<'a>(&self, parts: &'a Parts, object: &'a Object) -> RequestAttributes<'a> {
        if let Access::Right(right) = self.route.access {
            let mut action = right.on(&object.namespace, &object.name);
            action.subresource = self.route.audited_subresource.unwrap_or(action.subresource);
            return RequestAttributes::Resource(action);
        }
        let mut verbs = ["get", "post", "put", "patch", "delete", "head"].into_iter();
        let verb = verbs.find(|verb| verb.eq_ignore_ascii_case(parts.method.as_str()));
        RequestAttributes::Path {
            verb: verb.unwrap_or_default(),
            path: parts.uri.path(),
        }
    }

    /// Starts the audit record, unless the policy omits the request.
    fn record(
        &self,
        parts: &mut Parts,
        identity: &Identity,
        object: &Object,
        is_routine: bool,
    ) -> Option<Arc<Outcome>> {
        let (log, user) = (self.api.audit.as_ref()?, identity.authenticated.as_deref());
        if is_routine && !log.names(user?, &self.attributes(parts, object)) {
            return None;
        }
        let audited = self.route.audited_uri(&parts.uri);
        let uri = std::mem::replace(&mut parts.uri, audited);
        let record = log.record(parts, user, &self.attributes(parts, object), "");
        parts.uri = uri;
        let record = record?;
        record.annotate(ACTION, self.route.action.to_owned());
        if !object.name.is_empty() && !matches!(self.route.access, Access::Right(_)) {
            record.annotate_object(&object.name);
        }
        if let Some(user) = &identity.impersonated {
            record.set_impersonated(user);
        }
        Some(Outcome::new(record))
    }

    /// Waits for priority and fairness. Handlers call the API and other servers as `system:masters`, which needs no seat.
    async fn admit(&self, caller: &Caller, parts: &Parts) -> Result<Option<Ticket<'_>>> {
        let flow = self.route.flow;
        let is_exempt =
            flow == Flow::Exempt || (flow == Flow::Traffic && caller.user().is_in(AUTHENTICATED));
        let Some(fairness) = self.api.fairness.as_ref().filter(|_| !is_exempt) else {
            return Ok(None);
        };
        let request = fairness::Request {
            user: caller.user(),
            asked: self.attributes(parts, &caller.0.object),
            is_internal: false,
            has_budget: true,
            objects: (flow == Flow::Short).then_some(1),
            wait_max: REQUEST_TIMEOUT / WAIT_DIVISOR,
        };
        let mut ticket = fairness.classify(&request)?;
        ticket.admit(&request).await?;
        Ok(Some(ticket))
    }

    fn authorize(&self, caller: &Caller, parts: &Parts) -> Result<()> {
        let (user, access) = (caller.user(), self.route.access);
        let has_certificate = || parts.extensions.get::<PeerIdentity>().is_some();
        let is_known = || {
            let basic = RequestAttributes::Resource(BASIC_RIGHT.on("", ""));
            user.is_in(AUTHENTICATED) || self.api.access.may(user, &basic)
        };
        let requires = |is_met: bool, what: std::fmt::Arguments<'_>| match is_met {
            true => Ok(()),
            false => Err(forbidden(format!("this requires {what}"))),
        };
        requires(
            !access.is_by_user() || is_known(),
            format_args!("an authenticated user"),
        )?;
        match access {
            Access::Right(right) => caller.require(right, caller.namespace(), caller.name()),
            Access::MasterCertificate => requires(
                has_certificate() && user.is_master(),
                format_args!("a client certificate of the group {MASTERS}"),
            ),
            Access::NodeCertificate => requires(
                has_certificate() && user.node().is_some(),
                format_args!("a node's certificate"),
            ),
            Access::Authenticated | Access::Public | Access::CheckedByService => Ok(()),
        }
    }

    async fn run(&self, ticket: Option<Ticket<'_>>, request: Request) -> Response {
        let handler = (self.handler)(request);
        let handler = pin!(async {
            if self.route.flow != Flow::Short {
                return handler.await;
            }
            timeout(REQUEST_TIMEOUT, handler).await.unwrap_or_else(|_| {
                let why = format!("the request did not end within {REQUEST_TIMEOUT:?}");
                self.error_response(&ApiError::timeout(why))
            })
        });
        // The ticket ends here, so that a large download does not use up the CPU budget.
        match ticket {
            Some(mut ticket) => ticket.run(handler).await,
            None => handler.await,
        }
    }

    async fn refuse(
        &self,
        error: &ApiError,
        outcome: Option<Arc<Outcome>>,
        mut body: Body,
    ) -> Response {
        let mut response = self.error_response(error);
        if let Some(outcome) = outcome {
            outcome.record.set_error(error);
            self.record_response(&outcome, &mut response);
        }
        if self.route.flow == Flow::Traffic {
            // An unread body resets an HTTP/2 stream, and curl 7.88 then loses the response.
            let discard = async { while let Some(Ok(_)) = body.frame().await {} };
            let _ = timeout(DISCARD_TIMEOUT, discard).await;
        }
        response
    }

    fn error_response(&self, error: &ApiError) -> Response {
        let response = respond::error(error, Encoding::Json);
        match self.route.has_text_errors {
            true => (response.status(), format!("{}\n", error.message)).into_response(),
            false => response,
        }
    }

    fn record_response(&self, outcome: &Outcome, response: &mut Response) {
        let (record, code) = (&outcome.record, response.status().as_u16());
        if matches!(code, 401 | 403) {
            record.annotate(Record::DECISION, "forbid".to_owned());
        }
        if code >= 400 {
            outcome.report(false);
        }
        record.set_response(code, self.route.flow == Flow::Long && code < 400);
        if let Ok(id) = HeaderValue::try_from(record.id()) {
            response.headers_mut().insert("audit-id", id);
        }
    }
}
