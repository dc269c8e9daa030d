//! Refuses Ingresses that the nodes' gateway would not serve as written, and malformed host reservations.

use euston_api::exposure::ingress_restriction;
use euston_api::field::{ErrorList, Path};
use euston_api::gateway::{
    Extent, RESERVED_HOSTS, Reservations, claimed_hosts, restricted_extent, uses_regex,
};
use euston_api::ingress::{CONTROLLER, class_of, is_ours};
use euston_model::error::Result;
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use std::collections::BTreeSet;

use super::plugin::{Lookup, Plugin, Request};
use crate::resources::metadata::refuse;

/// Only new violations are refused, so that a stored object can still be changed and deleted. Nodes enforce the same rules.
pub struct GatewayRules {
    /// The classes.
    pub classes: Lookup<IngressClass>,
}

impl Plugin for GatewayRules {
    fn validate(&self, request: &Request<'_>, object: &dyn AnyObject) -> Result<()> {
        if let Some(class) = object.as_any().downcast_ref::<IngressClass>() {
            return validate_class(request, class);
        }
        let Some(ingress) = self.served(object).filter(|_| request.part == Part::Main) else {
            return Ok(());
        };
        let old = request.old.and_then(|old| self.served(old));
        let stored = old.map(unknown_patterns).unwrap_or_default();
        if let Some(pattern) = unknown_patterns(ingress).difference(&stored).next() {
            let why = format!(
                "it restricts access to the pattern {pattern:?}, which the gateway cannot match; list the paths as prefixes"
            );
            return Err(request.forbidden(object, &why));
        }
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

fn unknown_patterns(ingress: &Ingress) -> BTreeSet<&str> {
    let spec = ingress
        .spec
        .iter()
        .filter(|_| ingress_restriction(ingress).is_some());
    let rules = spec.flat_map(|spec| spec.rules.iter().flatten());
    let paths = rules.flat_map(|rule| rule.http.iter().flat_map(|http| &http.paths));
    let uses_regex = uses_regex(ingress);
    let unknown = paths.filter(|path| restricted_extent(path, uses_regex).1 == Extent::Unknown);
    unknown.filter_map(|path| path.path.as_deref()).collect()
}

fn validate_class(request: &Request<'_>, class: &IngressClass) -> Result<()> {
    let list = |object: &dyn AnyObject| {
        object
            .meta()
            .annotations
            .as_ref()?
            .get(RESERVED_HOSTS)
            .cloned()
    };
    if list(class).is_none() || list(class) == request.old.and_then(list) {
        return Ok(());
    }
    let (mut errors, path) = (
        ErrorList::new(),
        Path::new("metadata")
            .child("annotations")
            .key(RESERVED_HOSTS),
    );
    if let Some(entry) = Reservations::invalid_entry(class) {
        errors.invalid(
            path,
            entry,
            "must be HOST=NAMESPACE, such as *.example.org=shop",
        );
    } else if !is_ours(class) {
        errors.forbidden(
            path,
            format!("has an effect only with the controller {CONTROLLER}"),
        );
    }
    refuse(
        request.resource,
        class.metadata.name.as_deref().unwrap_or_default(),
        &errors,
    )
}
