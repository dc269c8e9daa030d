//! Authorizes resource requests and applies the concurrency limits.

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use euston_access::RequestAttributes;
use euston_model::error::{ApiError, Result};
use euston_model::kind::{ProxyTo, Subresource};
use futures::future::BoxFuture;
use http::request::Parts;
use hyper::upgrade::OnUpgrade;

use super::call::{Call, not_allowed};
use super::codec::table::IncludeObject;
use super::codec::{negotiate, respond, response_format};
use super::filters::Requester;
use super::request::{Query, ResourcePath};
use super::request_info::RequestInfo;
use super::stream_slots::{StreamSlot, tenant};
use super::subresources::{agent, connect, keyvalue, log, proxy};
use super::verbs::apply;
use super::verbs::selection::Selection;
use super::verbs::watch::{self, WatchOptions};
use super::{Api, metrics};
use crate::admission::{AdmissionAttributes, Connection};
use crate::resources::Resource;
use crate::resources::table::ServedResource;
use crate::storage::ObjectKey;

/// The timeout of non-streaming requests (kube-apiserver's `request-timeout`).
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

impl Api {
    /// Authorizes and serves a resource request.
    pub(super) async fn resource(
        &self,
        requester: Requester<'_>,
        parts: &Parts,
        target: &ResourcePath,
        info: &RequestInfo,
        body: Body,
    ) -> Result<Response> {
        let (user, headers) = (requester.user, &parts.headers);
        let (verb, query) = (info.verb, &info.query);
        for action in target.actions(info.resource_verb(&parts.method), query) {
            let mut narrower = action;
            narrower.subresource = "metrics";
            let scrapes = parts.method == http::Method::GET
                && target.is_node_metrics()
                && self
                    .access
                    .authorize(user, &RequestAttributes::Resource(narrower))
                    .is_ok();
            let action = if scrapes { narrower } else { action };
            self.authorize(user, &RequestAttributes::Resource(action))?;
        }
        if let Some(remote) = self.aggregated.find(&target.group, &target.version) {
            return self.pass_on(user, parts, &remote, body).await;
        }
        if target.goes_on() {
            return Err(ApiError::no_such_path());
        }
        let row = self
            .registry
            .resource(&target.group, &target.version, &target.resource)
            .ok_or_else(ApiError::no_such_path)?;
        let row = if row.kind.is_from_server() && target.subresource.is_none() {
            Box::pin(self.registry.list_virtual(row)).await?
        } else {
            row
        };
        let labels = metrics::request_labels(&row.kind, target, verb.unwrap_or_default(), headers);
        let begun = Instant::now();
        let answer = self.serve(requester, parts, target, query, body, (&row, verb));
        let mut answer = Box::pin(answer).await;
        if let (Ok(response), Some(text)) = (&mut answer, &row.kind.deprecated) {
            respond::warn(response, std::slice::from_ref(text));
        }
        let code = match &answer {
            Ok(response) => response.status().as_u16(),
            Err(error) => error.code,
        };
        let took = (!metrics::is_long_running(&labels)).then(|| begun.elapsed());
        row.kind.metrics.add(labels, code, took);
        answer
    }

    /// Serves an authorized request.
    async fn serve(
        &self,
        Requester { user, needs_limit }: Requester<'_>,
        parts: &Parts,
        target: &ResourcePath,
        query: &Query,
        body: Body,
        (row, verb): (&ServedResource, Option<&'static str>),
    ) -> Result<Response> {
        let (method, headers) = (&parts.method, &parts.headers);
        let resource = row.resource().asked_by(user);
        // A proxy accepts any method, such as OPTIONS.
        let is_proxied = target.subresource.as_deref() == Some("proxy");
        // A verb that this kind does not support also gets 405.
        let verb = verb
            .or(is_proxied.then_some(""))
            .filter(|verb| target.subresource.is_some() || resource.kind.verbs.contains(verb))
            .ok_or_else(|| not_allowed(resource.kind, target, method))?;
        let watching = verb == "watch";
        if let Some(why) = resource.kind.closed.filter(|_| verb == "create") {
            let mut error = not_allowed(resource.kind, target, method);
            why.clone_into(&mut error.message);
            return Err(error);
        }
        // An apply can create a missing object, which needs the `create` permission.
        let may_create = verb == "patch"
            && apply::is_apply(headers)
            && target
                .actions("create", query)
                .all(|action| self.access.may(user, &RequestAttributes::Resource(action)));
        let namespace = target.namespace.as_deref();
        if namespace.is_some() && !resource.kind.names.namespaced {
            return Err(ApiError::no_such_path());
        }
        let sub = match &target.subresource {
            None => None,
            Some(name) => Some(
                *resource
                    .kind
                    .subresources
                    .iter()
                    .find(|s| s.name() == name)
                    .ok_or_else(ApiError::no_such_path)?,
            ),
        };
        let tenant = tenant(user, namespace);
        let budget = self.budget.of_tenant(tenant.clone());
        if let Some(
            sub @ (Subresource::Exec
            | Subresource::Attach
            | Subresource::PortForward
            | Subresource::Proxy(_)),
        ) = sub
        {
            let slot = match sub {
                Subresource::Proxy(ProxyTo::Node) => self.streams.acquire(&tenant)?,
                _ => self
                    .streams
                    .acquire_relay(&tenant, euston_streams::wanted_upgrade(headers).is_some())?,
            };
            return self
                .relay((resource, sub), parts, target, query, body, slot)
                .await;
        }
        if sub == Some(Subresource::Data) {
            if !Subresource::Data.verbs().contains(&verb) {
                return Err(not_allowed(resource.kind, target, method));
            }
            let key = self.key(resource, target)?;
            let (slots, asked) = (&self.bucket_slots, (method, query));
            let (body, _charge) = budget.charge(body);
            let work = keyvalue::answer(&self.registry, slots, resource, &key, asked, body);
            return Box::pin(work).await;
        }
        if sub == Some(Subresource::Log) {
            let (key, slot) = (
                self.key(resource, target)?,
                self.streams.acquire_relay(&tenant, false)?,
            );
            let client = self.node_client.as_ref();
            let log = log::get(&self.registry, resource, &key, query, client, &slot).await?;
            if euston_streams::wanted_upgrade(headers).is_some() {
                return log::over_websocket(log, headers, self.pipe(slot, parts));
            }
            return Ok(held(log, slot));
        }
        if watching {
            let slot = self.streams.acquire(&tenant)?;
            return self.watch(resource, namespace, parts, query, slot).await;
        }
        let reading = matches!(verb, "get" | "list");
        let gate = if reading { &self.reads } else { &self.writes };
        let _entered = gate.enter(needs_limit)?;
        // Zero selects the default timeout.
        let asked = query.duration("timeout")?.filter(|t| !t.is_zero());
        let limit = asked.map_or(REQUEST_TIMEOUT, |asked| asked.min(REQUEST_TIMEOUT));
        let (body, _charge) = budget.charge(body);
        let call = Call {
            api: self,
            budget: &budget,
            resource,
            sub,
            verb,
            method,
            headers,
            query,
            may_create,
        };
        // Boxed: the largest of the verbs' futures would otherwise sit in every request's.
        let work: BoxFuture<'_, Result<Response>> = Box::pin(call.answer(target, body));
        match tokio::time::timeout(limit, work).await {
            Ok(Ok(response)) if negotiate::yaml(headers, resource.kind) => {
                Box::pin(response_format::in_yaml(response, &budget)).await
            }
            Ok(result) => result,
            Err(_) => Err(ApiError::timeout(format!(
                "Timeout: request did not complete within {limit:?}; whether a write happened is unknown"
            ))),
        }
    }

    pub(super) fn pipe(&self, permit: StreamSlot, parts: &Parts) -> agent::Pipe {
        agent::Pipe {
            upgrade: parts.extensions.get::<OnUpgrade>().cloned(),
            permit,
            shutdown: self.shutdown.clone(),
        }
    }

    /// Relays a request to a node. It has no timeout.
    async fn relay(
        &self,
        (resource, sub): (Resource<'_>, Subresource),
        parts: &Parts,
        target: &ResourcePath,
        query: &Query,
        body: Body,
        slot: StreamSlot,
    ) -> Result<Response> {
        let (registry, client) = (&self.registry, self.node_client.as_ref());
        let pipe = self.pipe(slot, parts);
        let connection = Connection {
            operation: "CONNECT",
            name: target.name.as_deref().unwrap_or_default(),
            namespace: target.namespace.as_deref(),
            kind: sub.foreign_kind().unwrap_or_default(),
            options: connect::options(sub, query, &target.rest),
            labels: None,
        };
        let ask = AdmissionAttributes {
            resource,
            subresource: sub.name(),
            old: None,
            new: None,
            connection: Some(&connection),
            dry_run: false,
        };
        // Warnings are dropped, because the response comes from the node.
        registry.admission().validate_dynamic(&ask).await?;
        match sub {
            Subresource::Proxy(to) => {
                let call = proxy::Call {
                    resource,
                    to,
                    target,
                    parts,
                    body,
                    client,
                };
                Box::pin(proxy::proxy(registry, call, pipe)).await
            }
            _ => {
                let key = self.key(resource, target)?;
                let call = connect::Call {
                    resource,
                    key: &key,
                    sub,
                    parts,
                    query,
                    client,
                };
                Box::pin(connect::connect(registry, call, pipe)).await
            }
        }
    }

    async fn watch(
        &self,
        resource: Resource<'_>,
        namespace: Option<&str>,
        parts: &Parts,
        query: &Query,
        permit: StreamSlot,
    ) -> Result<Response> {
        let headers = &parts.headers;
        let selection = Selection::parse(resource.kind, namespace, query)?;
        let options = WatchOptions::parse(query)?;
        let accepted = negotiate::accepted(headers, resource.kind)?;
        if accepted.yaml {
            return Err(ApiError::not_acceptable("application/json, for watches"));
        }
        let include = IncludeObject::parse(query)?;
        let shutdown = self.shutdown.clone();
        let timeout = options.timeout;
        // An upgrade to any other protocol gets plain HTTP, as from kube-apiserver.
        let upgrades = euston_streams::wanted_upgrade(headers).is_some_and(|to| to == "websocket");
        let (held, pipe) = if upgrades {
            (None, Some(self.pipe(permit, parts)))
        } else {
            (Some(permit), None)
        };
        let response = watch::respond(
            &self.registry,
            resource,
            selection,
            options,
            accepted,
            include,
            shutdown,
            held,
        )
        .await?;
        match pipe {
            None => Ok(response),
            Some(pipe) => {
                watch::over_websocket(response, accepted.encoding, timeout, headers, pipe)
            }
        }
    }

    /// The key of the object that a request addresses.
    pub(super) fn key(&self, resource: Resource<'_>, target: &ResourcePath) -> Result<ObjectKey> {
        let name = target.name.as_deref().ok_or_else(ApiError::no_such_path)?;
        let namespace = target.namespace.as_deref();
        if resource.kind.names.namespaced != namespace.is_some() {
            return Err(ApiError::no_such_path());
        }
        Ok(ObjectKey::new(namespace, name))
    }
}

/// A streaming body that releases its slot when dropped. It reports no size, so that a pod's
/// response is never reformatted.
struct Held {
    body: Body,
    _permit: StreamSlot,
}

pub(super) fn held(response: Response, permit: StreamSlot) -> Response {
    response.map(|body| {
        Body::new(Held {
            body,
            _permit: permit,
        })
    })
}

impl http_body::Body for Held {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<std::result::Result<http_body::Frame<Self::Data>, Self::Error>>>
    {
        std::pin::Pin::new(&mut self.body).poll_frame(cx)
    }
}
