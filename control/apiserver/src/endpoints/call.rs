//! Dispatches a non-streaming request to its verb's handler.

use axum::body::Body;
use axum::response::Response;
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Kind, Part, Subresource};
use euston_model::options::parse_resource_version;
use http::{HeaderMap, Method, StatusCode};

use super::codec::delivery::Budget;
use super::codec::negotiate::{self, Form};
use super::codec::respond;
use super::codec::table::IncludeObject;
use super::request::{Query, ResourcePath};
use super::subresources::{binding, eviction, keyvalue, scale, token};
use super::verbs::selection::Selection;
use super::verbs::{apply, list, patch, review, write};
use super::{Api, usage};
use crate::resources::Resource;
use crate::storage::ObjectKey;

/// An authorized, non-streaming request.
pub(super) struct Call<'a> {
    pub(super) api: &'a Api,
    pub(super) budget: &'a Budget,
    pub(super) resource: Resource<'a>,
    pub(super) sub: Option<Subresource>,
    pub(super) verb: &'static str,
    pub(super) method: &'a Method,
    pub(super) headers: &'a HeaderMap,
    pub(super) query: &'a Query,
    /// Whether an apply may create a missing object.
    pub(super) may_create: bool,
}

impl Call<'_> {
    /// Handles the request.
    pub(super) async fn answer(self, target: &ResourcePath, body: Body) -> Result<Response> {
        let Call {
            api,
            resource,
            headers,
            query,
            ..
        } = self;
        let registry = &api.registry;
        let namespace = target.namespace.as_deref();
        let all_namespaces = resource.kind.names.namespaced && namespace.is_none();
        let not_allowed = || not_allowed(resource.kind, target, self.method);
        if self.sub.is_none() && !resource.kind.verbs.contains(&self.verb) {
            return Err(not_allowed());
        }
        if let (None, Some((plural, sub))) = (self.sub, resource.kind.creates) {
            let row = registry
                .resource("", "v1", plural)
                .filter(|row| row.kind.subresources.contains(&sub) && !all_namespaces)
                .ok_or_else(not_allowed)?;
            let whose = Resource {
                by: resource.by,
                ..row.resource()
            };
            return binding::bind_named(registry, whose, namespace, headers, query, body).await;
        }
        match (self.verb, self.sub) {
            ("list", None) if resource.kind.is_measured() => {
                let accepted = negotiate::accepted(headers, resource.kind)?;
                let include = IncludeObject::parse(query)?;
                let page = api.usage().list(resource, namespace, query).await?;
                list::respond(resource, page, accepted, include, self.budget).await
            }
            ("list", None) => {
                let selection = Selection::parse(resource.kind, namespace, query)?;
                let options = list::ListOptions::parse(query)?;
                let accepted = negotiate::accepted(headers, resource.kind)?;
                let include = IncludeObject::parse(query)?;
                let page = list::page(registry, resource, &selection, &options).await?;
                // Metadata is the same in all versions, so it needs no conversion.
                if accepted.form != Form::Metadata {
                    resource.cache.convert(&page.entries).await?;
                }
                list::respond(resource, page, accepted, include, self.budget).await
            }
            ("create" | "deletecollection", None) if target.name.is_none() && all_namespaces => {
                Err(not_allowed())
            }
            ("create", None) if target.name.is_none() && !resource.kind.is_stored() => {
                review::answer(
                    registry,
                    resource,
                    namespace,
                    headers,
                    query,
                    body,
                    &api.access,
                )
                .await
            }
            ("create", None) if target.name.is_none() => {
                write::create(registry, resource, namespace, headers, query, body).await
            }
            ("delete" | "deletecollection", None) if resource.kind.is_from_server() => {
                let name = target.name.as_deref();
                let asked = (headers, query);
                keyvalue::remove(registry, resource, namespace, name, asked, body).await
            }
            ("deletecollection", None) => {
                let budget = self.budget;
                write::delete_collection(
                    registry, resource, namespace, headers, query, body, budget,
                )
                .await
            }
            _ => {
                let key = api.key(resource, target)?;
                self.answer_object(target, &key, body).await
            }
        }
    }

    async fn answer_object(
        self,
        target: &ResourcePath,
        key: &ObjectKey,
        body: Body,
    ) -> Result<Response> {
        let Call {
            api,
            resource,
            method,
            headers,
            query,
            ..
        } = self;
        let registry = &api.registry;
        let part = Part::at(self.sub);
        match (self.verb, self.sub) {
            ("get", None) if resource.kind.is_measured() => {
                let accepted = negotiate::accepted(headers, resource.kind)?;
                let include = IncludeObject::parse(query)?;
                let entry = api.usage().get(resource, key).await?;
                respond::object(StatusCode::OK, resource, &entry, accepted, include)
            }
            ("get", sub) if sub.is_none_or(Subresource::is_part) => {
                api.get(resource, key, headers, query).await
            }
            ("update", sub) if sub.is_none_or(Subresource::is_part) => {
                write::replace(registry, resource, key, part, headers, query, body).await
            }
            ("patch", sub) if sub.is_none_or(Subresource::is_part) && apply::is_apply(headers) => {
                let may_create = self.may_create;
                apply::apply(
                    registry, resource, key, part, headers, query, body, may_create,
                )
                .await
            }
            ("patch", sub) if sub.is_none_or(Subresource::is_part) => {
                patch::patch(registry, resource, key, part, headers, query, body).await
            }
            ("delete", None) => write::delete(registry, resource, key, headers, query, body).await,
            ("get", Some(Subresource::Scale)) => scale::get(registry, resource, key, headers).await,
            ("update" | "patch", Some(Subresource::Scale)) => {
                scale::set(registry, resource, key, method, headers, query, body).await
            }
            ("create", Some(Subresource::Binding)) => {
                binding::bind(registry, resource, key, headers, query, body).await
            }
            ("create", Some(Subresource::Token)) => {
                token::create(registry, resource, key, headers, query, body, &api.access).await
            }
            ("create", Some(Subresource::Eviction)) => {
                eviction::evict(registry, resource, key, headers, query, body).await
            }
            ("update", Some(Subresource::Finalize)) => {
                binding::finalize(registry, resource, key, headers, query, body).await
            }
            _ => Err(not_allowed(resource.kind, target, method)),
        }
    }
}

/// 405 for a resource, with the methods that it allows.
pub(super) fn not_allowed(kind: &Kind, target: &ResourcePath, method: &Method) -> ApiError {
    let sub = target.subresource.as_deref();
    let verbs = match sub.and_then(|name| kind.subresources.iter().find(|s| s.name() == name)) {
        Some(sub) => sub.verbs(),
        None => kind.verbs,
    };
    // A collection and its objects allow different methods.
    let methods: &[(&str, &[&str])] = match target.name {
        Some(_) => &[
            ("get", &["GET", "HEAD"]),
            ("create", if sub.is_some() { &["POST"] } else { &[] }),
            ("update", &["PUT"]),
            ("patch", &["PATCH"]),
            ("delete", &["DELETE"]),
        ],
        None if kind.names.namespaced && target.namespace.is_none() => {
            &[("list", &["GET", "HEAD"])]
        }
        None => &[
            ("list", &["GET", "HEAD"]),
            ("create", &["POST"]),
            ("deletecollection", &["DELETE"]),
        ],
    };
    let answered: Vec<&str> = methods
        .iter()
        .filter(|(verb, _)| verbs.contains(verb))
        .flat_map(|(_, methods)| methods.iter().copied())
        .collect();
    ApiError::method_not_allowed(&kind.names.group, &kind.names.plural, method.as_str())
        .allowing(&answered)
}

impl Api {
    async fn get(
        &self,
        resource: Resource<'_>,
        key: &ObjectKey,
        headers: &HeaderMap,
        query: &Query,
    ) -> Result<Response> {
        let accepted = negotiate::accepted(headers, resource.kind)?;
        let include = IncludeObject::parse(query)?;
        let entry = match query
            .get("resourceVersion")
            .map(parse_resource_version)
            .transpose()?
        {
            None => self.registry.get(resource, key).await?,
            // The cache is enough once it has reached the client's resourceVersion.
            Some(version) => {
                let storage = self.registry.storage();
                storage.wait_for(version, list::WAIT_FOR_VERSION).await?;
                resource.find(key).await?
            }
        };
        respond::object(StatusCode::OK, resource, &entry, accepted, include)
    }

    /// The source of usage metrics.
    fn usage(&self) -> usage::Source<'_> {
        usage::Source {
            registry: &self.registry,
            figures: &self.figures,
            client: self.node_client.as_ref(),
        }
    }
}
