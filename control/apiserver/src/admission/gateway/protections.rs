//! Refuses protections that are invalid, misplaced, or unknown to some node, and warns of the other findings of the route model.

use std::collections::{BTreeMap, BTreeSet};

use euston_api::ingress::GATEWAY_PORTS;
use euston_gateway::api::{GROUP, GrpcRoute, HttpRoute, Objects};
use euston_gateway::budget::{self, PATTERNS_PER_NAMESPACE};
use euston_gateway::model::Kind;
use euston_gateway::placement::{self, Placement};
use euston_gateway::review::{self, Fault, Finding, Source};
use euston_gateway::upgrade::{self, Requirement};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::cached::{Cached, NETWORKING};
use crate::admission::plugin::Request;
use crate::resources::table::Table;

/// Clients limit the size of a response's headers.
const MESSAGES_MAX: usize = 8;

/// The outcome for one version of an object.
#[derive(Default)]
struct Review {
    refusals: BTreeSet<String>,
    warnings: Vec<String>,
    patterns: usize,
}

fn decode<T: DeserializeOwned>(object: &dyn AnyObject) -> Result<T> {
    let json = object.to_json().map_err(ApiError::internal)?;
    serde_json::from_slice(&json).map_err(ApiError::internal)
}

impl Request<'_> {
    /// Checks the protections of the written object, and returns the warnings.
    ///
    /// A stored fault is not refused, so that its object can still be changed and deleted. Neither is a controller's write: it
    /// copies a stored fault, and nodes close the result.
    ///
    /// # Errors
    /// 403 for a new fault.
    pub fn review_protections(&self, table: &Table, object: &dyn AnyObject) -> Result<Vec<String>> {
        let (names, cached) = (&self.resource.kind.names, Cached(table));
        let applies = self.part == Part::Main && !self.is_from_controller();
        let Some(placement) = Placement::of(&names.group, &names.kind).filter(|_| applies) else {
            return Ok(Vec::new());
        };
        let review = |object| Review::of((&names.group, &names.kind), placement, object, &cached);
        let mut new = review(object)?;
        let is_over_budget = new.patterns > 0
            && new.patterns + other_patterns(&names.kind, object.meta(), &cached)
                > PATTERNS_PER_NAMESPACE;
        let old = self
            .old
            .filter(|_| is_over_budget || !new.refusals.is_empty());
        let old = old.map(review).transpose()?.unwrap_or_default();
        if is_over_budget {
            let is_isolated = cached.is_isolated();
            new.add(
                &Finding::over_budget(is_isolated),
                is_isolated && new.patterns > old.patterns,
            );
        }
        let refused = Vec::from_iter(
            new.refusals
                .difference(&old.refusals)
                .take(MESSAGES_MAX)
                .map(String::as_str),
        );
        if !refused.is_empty() {
            return Err(self.forbidden(object, &refused.join("; ")));
        }
        Ok(new
            .refusals
            .into_iter()
            .chain(new.warnings)
            .take(MESSAGES_MAX)
            .collect())
    }
}

impl Review {
    fn of(
        kind: (&str, &str),
        placement: Placement,
        object: &dyn AnyObject,
        cached: &Cached<'_>,
    ) -> Result<Self> {
        let mut review = Self::default();
        match (kind, object.as_any().downcast_ref()) {
            (_, Some(ingress)) => review.rules(Source::Ingress(ingress), cached),
            ((GROUP, "HTTPRoute"), _) => {
                review.rules(Source::route(&decode::<HttpRoute>(object)?), cached)
            }
            ((GROUP, "GRPCRoute"), _) => {
                review.rules(Source::route(&decode::<GrpcRoute>(object)?), cached)
            }
            _ => review.other(placement, object, cached)?,
        }
        Ok(review)
    }

    fn add(&mut self, finding: &Finding, is_refused: bool) {
        match is_refused {
            true => drop(
                self.refusals
                    .insert(format!("{}; {}", finding.cause, finding.remedy)),
            ),
            false => self
                .warnings
                .push(format!("{}; {}", finding.message(), finding.remedy)),
        }
    }

    fn rules(&mut self, source: Source<'_>, cached: &Cached<'_>) {
        let findings = review::findings(source, cached, cached);
        // The warning for the others comes with those for annotations without effect.
        for finding in findings
            .iter()
            .filter(|one| one.fault != Fault::Unsupported)
        {
            self.add(finding, finding.fault == Fault::Invalid);
        }
        self.require(upgrade::of_rules(source, &findings), cached);
        self.patterns = budget::patterns(source);
    }

    fn other(
        &mut self,
        placement: Placement,
        object: &dyn AnyObject,
        cached: &Cached<'_>,
    ) -> Result<()> {
        let meta = object.meta();
        self.misplaced("metadata.labels", meta.labels.as_ref());
        if placement.is_enforced {
            let derived = ObjectMeta {
                namespace: meta.namespace.clone(),
                annotations: placement::inherited([meta]),
                ..ObjectMeta::default()
            };
            for finding in review::of_metadata(Kind::Ingress, &derived, "its hosts") {
                self.add(&finding, true);
            }
            self.require(upgrade::of_inherited(&derived), cached);
        } else {
            self.misplaced("metadata.annotations", meta.annotations.as_ref());
        }
        if !placement.nested.is_empty() {
            let whole: Value = decode(object)?;
            for path in placement.nested {
                let field = path.split('.').fold(&whole, |at, name| &at[name]);
                self.misplaced(path, BTreeMap::deserialize(field).ok().as_ref());
            }
        }
        Ok(())
    }

    fn misplaced(&mut self, path: &str, all: Option<&BTreeMap<String, String>>) {
        let keys = all.into_iter().flat_map(placement::misplaced);
        self.refusals.extend(
            keys.map(|key| format!("{path}[{key}] protects nothing here; {}", placement::REMEDY)),
        );
    }

    fn require(&mut self, all: Vec<Requirement>, cached: &Cached<'_>) {
        let nodes = cached
            .built_in::<Node>("", "nodes")
            .filter(|_| !all.is_empty());
        let nodes = nodes.map(|nodes| nodes.all()).unwrap_or_default();
        for requirement in all {
            let outdated = nodes.iter().find_map(|node| {
                node.metadata
                    .annotations
                    .as_ref()?
                    .get(GATEWAY_PORTS)
                    .filter(|ports| !ports.is_empty())?;
                let version = &node.status.as_ref()?.node_info.as_ref()?.kubelet_version;
                node.metadata
                    .name
                    .as_ref()
                    .filter(|_| !requirement.is_met_by(version))
            });
            let why = outdated.map(|node| {
                format!(
                    "the node {node} runs a release that ignores {}; upgrade all nodes first",
                    requirement.setting
                )
            });
            match requirement.is_strict {
                true => self.refusals.extend(why),
                false => self.warnings.extend(why),
            }
        }
    }
}

/// The regular expressions of the namespace's other objects.
fn other_patterns(kind: &str, meta: &ObjectMeta, cached: &Cached<'_>) -> usize {
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let ingresses = cached.built_in::<Ingress>(NETWORKING, "ingresses");
    let ingresses = ingresses
        .map(|all| all.within(namespace))
        .unwrap_or_default();
    let http = cached.within::<HttpRoute>("httproutes", namespace);
    let grpc = cached.within::<GrpcRoute>("grpcroutes", namespace);
    let all = ingresses.iter().map(|(_, one)| Source::Ingress(one));
    let all = all
        .chain(http.iter().map(Source::route))
        .chain(grpc.iter().map(Source::route));
    let others = all.filter(|one| one.kind().name() != kind || one.meta().name != meta.name);
    others.map(budget::patterns).sum()
}
