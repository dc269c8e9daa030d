//! Refuses Ingresses that the nodes' gateway would not serve as written, and malformed settings of the gateway. Warns of the
//! objects that an Ingress names in vain.

mod cached;
mod protections;

use euston_api::field::{ErrorList, Path};
use euston_api::gateway::{RESERVED_HOSTS, Reservations, claimed_hosts};
use euston_api::ingress::{CONTROLLER, class_of, is_ours};
use euston_gateway::ingress::problems;
use euston_gateway::{annotations, api, class};
use euston_model::error::Result;
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

use super::plugin::{Lookup, Plugin, Request};
use crate::resources::metadata::refuse;
use crate::resources::table::Table;
use cached::Cached;

/// Only new violations are refused, so that a stored object can still be changed and deleted. Nodes enforce the same rules.
pub struct GatewayRules {
    /// The classes.
    pub classes: Lookup<IngressClass>,
}

impl Plugin for GatewayRules {
    fn validate(&self, request: &Request<'_>, object: &dyn AnyObject) -> Result<()> {
        let names = &request.resource.kind.names;
        if let ("networking.k8s.io", "Ingress") | (api::GROUP, "HTTPRoute" | "GRPCRoute") =
            (&*names.group, &*names.kind)
            && !request.is_from_controller()
        {
            validate_annotations(request, object, annotations::check)?;
        }
        if let Some(class) = object.as_any().downcast_ref::<IngressClass>() {
            return validate_class(request, class);
        }
        let Some(ingress) = self.served(object).filter(|_| request.part == Part::Main) else {
            return Ok(());
        };
        let old = request.old.and_then(|old| self.served(old));
        let reservations = Reservations::of(self.classes.all().iter().map(|class| &**class));
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        let stored = old.map(claimed_hosts).unwrap_or_default();
        match claimed_hosts(ingress)
            .difference(&stored)
            .find(|host| !reservations.allows(host, namespace))
        {
            Some(host) => Err(request.forbidden(
                object,
                &format!("the host {host} is reserved for another namespace"),
            )),
            None => Ok(()),
        }
    }
}

impl GatewayRules {
    fn served<'a>(&self, object: &'a dyn AnyObject) -> Option<&'a Ingress> {
        let ingress = object.as_any().downcast_ref::<Ingress>()?;
        let class = self.classes.get(class_of(ingress)?)?;
        is_ours(&class).then_some(ingress)
    }
}

/// Checks the values of Euston's annotations that are new.
fn validate_annotations(
    request: &Request<'_>,
    object: &dyn AnyObject,
    check: impl Fn(&str, &str) -> std::result::Result<(), String>,
) -> Result<()> {
    let (meta, mut errors) = (object.meta(), ErrorList::new());
    let old = request.old.and_then(|old| old.meta().annotations.as_ref());
    for (key, value) in meta.annotations.iter().flatten() {
        let is_new =
            key.starts_with("euston.dev/") && old.and_then(|old| old.get(key)) != Some(value);
        if let Some(Err(why)) = is_new.then(|| check(key, value)) {
            errors.invalid(
                Path::new("metadata").child("annotations").key(key),
                value.as_str(),
                why,
            );
        }
    }
    refuse(
        request.resource,
        meta.name.as_deref().unwrap_or_default(),
        &errors,
    )
}

fn validate_class(request: &Request<'_>, object: &IngressClass) -> Result<()> {
    let stored = request.old.and_then(|old| old.meta().labels.as_ref());
    let labels = object.metadata.labels.iter().flat_map(|all| all.keys());
    let mut new = labels.filter(|key| stored.is_none_or(|all| !all.contains_key(*key)));
    if let Some(key) = new.find_map(|key| class::resembled(key)) {
        return Err(request.forbidden(
            object,
            &format!("{key} has an effect only as an annotation"),
        ));
    }
    validate_annotations(request, object, |key, value| {
        if let Some(entry) = Reservations::invalid_entry(object).filter(|_| key == RESERVED_HOSTS) {
            return Err(format!(
                "{entry:?} must be HOST=NAMESPACE, such as *.example.org=shop"
            ));
        }
        if [
            RESERVED_HOSTS,
            class::DEFAULTS,
            class::TRUSTED_PROXIES,
            class::ISOLATE_TEAMS,
        ]
        .contains(&key)
            && !is_ours(object)
        {
            return Err(format!(
                "has an effect only with the controller {CONTROLLER}"
            ));
        }
        class::check(key, value)
    })
}

/// What keeps an Ingress from working now; nothing for another kind.
pub fn ingress_warnings(table: &Table, object: &dyn AnyObject) -> Vec<String> {
    let ingress = object.as_any().downcast_ref::<Ingress>();
    let found = ingress
        .into_iter()
        .flat_map(|ingress| problems(ingress, &Cached(table)));
    found.map(|problem| problem.message).collect()
}
