//! Controllers write the Service, Ingress, Triggers and PingSources that a release declares. Its author needs the rights for each
//! of those writes.

use std::sync::Arc;

use euston_access::defaults::controller_group;
use euston_access::{Action, RequestAttributes, User};
use euston_api::release::{self as events, Declaration, EVENTS};
use euston_model::error::Result;
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use euston_release::{
    Action as Change, Cause, Exposure, Kind, NodePort, Objects, RELEASE, REQUEST, STATUS, Stage,
    Status, application, carry_over,
};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use super::plugin::{Lookup, Plugin, Request};
use crate::access::Access;
use crate::resources::table::Table;

/// The Services and Ingresses are not admission inputs. A stale copy can only admit a release that restores it.
pub struct Releases {
    pub access: Arc<Access>,
    pub services: Lookup<Service>,
    pub ingresses: Lookup<Ingress>,
}

/// A write by a controller: its type, the group and plural, and the object's name. An empty name stands for any.
type Need = (Change, (&'static str, &'static str), String);

fn annotation<'a>(meta: Option<&'a ObjectMeta>, key: &str) -> Option<&'a String> {
    meta?.annotations.as_ref()?.get(key)
}

fn of_template<'a>(deployment: Option<&'a Deployment>, key: &str) -> Option<&'a String> {
    annotation(deployment?.spec.template.metadata.as_ref(), key)
}

fn stored<'a, T: 'static>(request: &Request<'a>) -> Option<&'a T> {
    request.old?.as_any().downcast_ref()
}

impl Plugin for Releases {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn AnyObject) -> Result<()> {
        if let Some(deployment) = object.as_any_mut().downcast_mut() {
            carry_over(deployment, stored(request));
        }
        Ok(())
    }

    fn permit(&self, request: &Request<'_>, by: &User, object: &dyn AnyObject) -> Result<()> {
        let any = object.as_any();
        // That controller only copies templates which were admitted.
        if !(any.is::<Deployment>() || any.is::<ReplicaSet>())
            || by.is_in(&controller_group("deployment"))
        {
            return Ok(());
        }
        let needs = match (any.downcast_ref(), any.downcast_ref()) {
            (Some(new), _) => self.of_deployment(new, stored(request), request.part),
            (_, new) => of_replica_set(new, stored(request)),
        };
        let namespace = object.meta().namespace.as_deref().unwrap_or_default();
        for (change, (group, resource), name) in
            needs.map_err(|why| request.forbidden(object, &why))?
        {
            let verbs: &[&str] = match change {
                Change::Create => &["create"],
                Change::Patch => &["patch", "update"],
                Change::Delete => &["delete"],
            };
            let may = |verb: &&str| {
                let action = Action {
                    verb,
                    group,
                    resource,
                    namespace,
                    name: &name,
                    ..Action::default()
                };
                self.access.may(by, &RequestAttributes::Resource(action))
            };
            if !verbs.iter().any(may) {
                let (user, verb) = (&by.name, verbs[0]);
                let why = format!(
                    "user {user:?} cannot {verb} {resource} in the namespace {namespace:?}, which this release requires"
                );
                return Err(request.forbidden(object, &why));
            }
        }
        Ok(())
    }
}

impl Releases {
    /// Refuses a domain or node port that another application has, as it may have since the release that a rollback restores.
    fn check_addresses(
        &self,
        namespace: &str,
        wanted: &Exposure,
        own: &Objects,
    ) -> std::result::Result<(), String> {
        let present = own.exposure().domains;
        for host in wanted.domains.iter().filter(|host| !present.contains(host)) {
            for (_, other) in self.ingresses.within(namespace) {
                let rules = other
                    .spec
                    .iter()
                    .flat_map(|spec| spec.rules.iter().flatten());
                let rules = rules.filter(|rule| rule.host.as_ref() == Some(host));
                let mut paths = rules
                    .flat_map(|rule| &rule.http)
                    .flat_map(|http| &http.paths);
                let name = other.metadata.name.as_deref().unwrap_or_default();
                if name != own.name() && paths.any(|one| one.path.as_deref() == Some("/")) {
                    return Err(format!(
                        "the Ingress {name} already serves the domain {host}"
                    ));
                }
            }
        }
        if let NodePort::Fixed(number) = wanted.node_port
            && own.node_port() != Some(number)
        {
            let all = self.services.all();
            let others = all.iter().filter(|one| {
                (
                    one.metadata.namespace.as_deref(),
                    one.metadata.name.as_deref(),
                ) != (Some(namespace), Some(own.name()))
            });
            let mut ports = others
                .flat_map(|one| &one.spec)
                .flat_map(|spec| spec.ports.iter().flatten());
            if ports.any(|port| port.node_port == Some(number.into())) {
                return Err(format!("another Service has the node port {number}"));
            }
        }
        Ok(())
    }

    fn of_deployment(
        &self,
        new: &Deployment,
        old: Option<&Deployment>,
        part: Part,
    ) -> std::result::Result<Vec<Need>, String> {
        let meta = &new.metadata;
        let is_new =
            |key| annotation(Some(meta), key) != annotation(old.map(|old| &old.metadata), key);
        let is_adopted = application(meta) != old.and_then(|old| application(&old.metadata));
        if part != Part::Main {
            return Ok(any_exposure(
                is_new(STATUS) || is_new(REQUEST) || is_adopted,
            ));
        }
        let mut needs = of_events(of_template(Some(new), EVENTS), of_template(old, EVENTS))?;
        let declared = of_template(Some(new), RELEASE);
        let (last, request) = (Status::of(meta), euston_release::Request::of(meta));
        let is_changed = declared != of_template(old, RELEASE)
            || request.is_some() && is_new(REQUEST)
            || is_adopted && (declared.is_some() || request.is_some() || last.is_some());
        let Some(name) = application(meta).filter(|_| is_changed) else {
            return Ok(needs);
        };
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let objects = Objects::new(
            name,
            json!(self.services.get_in(namespace, name).as_deref()),
            json!(self.ingresses.get_in(namespace, name).as_deref()),
        );
        // A rollback changes at least as much as an edit.
        let cause = request.map_or(Cause::Rollback, Cause::Deployment);
        let status = Status::begin(last.as_ref(), &new.spec.template, &cause, &objects);
        let status = status.map_err(|why| why.to_string())?;
        self.check_addresses(namespace, &status.target, &objects)?;
        let next = status.objects_at(&Stage::Complete.into(), &objects);
        let writes = objects.writes_to(&next).map_err(|why| why.to_string())?;
        needs.extend(
            writes
                .iter()
                .map(|one| (one.action, one.kind.resource(), name.to_owned())),
        );
        Ok(needs)
    }
}

/// A failed rollout check restores a ReplicaSet's release without any user's request.
fn of_replica_set(
    new: Option<&ReplicaSet>,
    old: Option<&ReplicaSet>,
) -> std::result::Result<Vec<Need>, String> {
    fn declared<'a>(set: Option<&'a ReplicaSet>, key: &str) -> Option<&'a String> {
        let template = set?
            .spec
            .template
            .as_ref()
            .and_then(|one| one.metadata.as_ref());
        annotation(template, key)
            .or(annotation(Some(&set?.metadata), key).filter(|_| key == EVENTS))
    }
    let mut needs = of_events(declared(new, EVENTS), declared(old, EVENTS))?;
    needs.extend(any_exposure(
        declared(new, RELEASE) != declared(old, RELEASE),
    ));
    Ok(needs)
}

/// Every write that a release can cause to a Service or an Ingress, if `is_needed`.
fn any_exposure(is_needed: bool) -> Vec<Need> {
    let of = |kind: Kind| {
        [Change::Create, Change::Patch, Change::Delete]
            .map(|change| (change, kind.resource(), String::new()))
    };
    let kinds = [Kind::Service, Kind::Ingress].into_iter();
    kinds.filter(|_| is_needed).flat_map(of).collect()
}

/// A removed subscription is patched, so that it drains.
fn of_events(new: Option<&String>, old: Option<&String>) -> std::result::Result<Vec<Need>, String> {
    if new == old {
        return Ok(Vec::new());
    }
    let parse = |text: Option<&String>| Declaration::parse_all(text.map_or("[]", String::as_str));
    let (new, old) = (parse(new)?, parse(old).unwrap_or_default());
    let need = |one: &Declaration| {
        let exists = old
            .iter()
            .any(|it| it.kind == one.kind && it.name == one.name);
        let plural = match one.kind {
            events::Kind::Trigger => "triggers",
            events::Kind::PingSource => "pingsources",
        };
        let change = if exists {
            Change::Patch
        } else {
            Change::Create
        };
        (change, (one.kind.group(), plural), one.name.clone())
    };
    let changed = new
        .iter()
        .chain(&old)
        .filter(|one| !(new.contains(one) && old.contains(one)));
    Ok(changed.map(need).collect())
}

/// Tells the author of a rollback that authentication stays.
pub fn release_warning(table: &Table, new: &dyn AnyObject, old: &dyn AnyObject) -> Option<String> {
    let [new, old] = [new, old].map(|one| one.as_any().downcast_ref::<Deployment>());
    let (meta, template) = (&new?.metadata, &new?.spec.template);
    if of_template(new, RELEASE) == of_template(old, RELEASE)
        || annotation(Some(meta), REQUEST).is_some()
    {
        return None;
    }
    let status = Status::of(meta)?;
    let ingresses =
        Lookup::<Ingress>::new(table.find("networking.k8s.io", "v1", "ingresses")?.cache);
    let name = application(meta)?;
    let ingress = json!(*ingresses.get_in(meta.namespace.as_deref()?, name)?);
    let is_private = Objects::new(name, json!(null), ingress)
        .exposure()
        .authenticates();
    (is_private && !status.is_private(template)).then(|| Status::kept_message(name))
}
