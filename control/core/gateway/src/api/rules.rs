//! Translates the rules of an HTTPRoute or a GRPCRoute.
//!
//! A rule with an invalid match is dropped. One with an invalid filter keeps its requests and responds with 500, because the
//! filter may be what protects them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http::HeaderName;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::attach::{Parent, attach};
use super::listeners::precedence;
use super::types::{FilterSpec, MatchSpec, Reference, RouteSpec, RuleSpec, Typed};
use super::{Objects, Refusal, filters};
use crate::annotations::{self, Defaults};
use crate::model::{
    Action, Backend, Conditions, Filter, HostRules, Kind, Origin, PathChange, PathMatch, Port,
    RouteSet, Rule, ServicePort, Target, TextMatch,
};
use crate::pattern::{BadPattern, PATTERNS_MAX, Pattern};

/// A route as nodes serve it, and what its status depends on.
#[derive(Debug)]
pub struct Translation<'a> {
    /// Its rules on the sockets of its listeners.
    pub set: RouteSet,
    /// Its references to this gateway's Gateways.
    pub parents: Vec<Parent<'a>>,
    /// The Services that it may use. They need not exist.
    pub services: Vec<ServicePort>,
    /// The first reference that it may not use.
    pub unresolved: Option<Refusal>,
    /// Why each invalid rule is so.
    pub invalid: Vec<String>,
    /// Whether some rule is valid.
    pub has_valid_rule: bool,
}

struct Translator<'a> {
    origin: Arc<Origin>,
    objects: &'a dyn Objects,
    patterns: usize,
    services: Vec<ServicePort>,
    unresolved: Option<Refusal>,
}

/// Translates a route of this kind.
pub fn translate<'a>(
    kind: Kind,
    meta: &ObjectMeta,
    spec: &'a RouteSpec,
    objects: &dyn Objects,
) -> Translation<'a> {
    let origin = Arc::new(Origin {
        kind,
        precedence: precedence(meta),
        policy: annotations::read(kind, meta, Defaults::Euston).policy,
    });
    let parents = attach((kind, &origin.precedence.namespace), spec, objects);
    let mut translator = Translator {
        origin: origin.clone(),
        objects,
        patterns: 0,
        services: Vec::from_iter(origin.policy.auth_service(&origin.precedence.namespace)),
        unresolved: None,
    };
    let (mut rules, mut invalid) = (Vec::new(), Vec::new());
    for (index, rule) in spec.rules.iter().enumerate() {
        if let Err(why) = translator.rule(rule, &mut rules) {
            invalid.push(format!("spec.rules[{index}]: {why}"));
        }
    }
    let mut sockets = BTreeMap::<_, HostRules>::new();
    for parent in &parents {
        for attachment in parent.attachments.iter().flatten() {
            for socket in &parent.gateway.listeners[attachment.listener].sockets {
                let hosts = attachment.hosts.iter();
                let hosts = hosts.map(|host| (host.as_str().into(), rules.clone()));
                sockets.entry(*socket).or_default().extend(hosts);
            }
        }
    }
    Translation {
        set: RouteSet {
            origin,
            sockets,
            tls_hosts: BTreeSet::new(),
            default: None,
        },
        parents,
        services: translator.services,
        unresolved: translator.unresolved,
        has_valid_rule: invalid.is_empty() || invalid.len() < spec.rules.len(),
        invalid,
    }
}

/// `None` for no limit.
fn timeout(text: Option<&String>) -> Result<Option<Duration>, String> {
    let nanos = text
        .map(|text| euston_api::duration::parse(text))
        .transpose()?;
    let nanos = nanos.and_then(|nanos| u64::try_from(nanos).ok());
    Ok(nanos.filter(|nanos| *nanos > 0).map(Duration::from_nanos))
}

fn failing(why: &str) -> Backend {
    Backend {
        target: Target::Invalid(why.into()),
        weight: 1,
        filters: Vec::new(),
    }
}

/// Checks the filters that one request passes.
fn check<'a>(all: impl Iterator<Item = &'a Filter>, paths: &[&PathMatch]) -> Result<(), String> {
    let changes = Vec::from_iter(all.filter_map(|filter| match filter {
        Filter::Rewrite { path, .. } => Some(path),
        Filter::Redirect(redirect) => Some(&redirect.path),
        _ => None,
    }));
    let are_prefixes = paths
        .iter()
        .all(|path| matches!(path, PathMatch::Prefix(_)));
    match changes[..] {
        [_, _, ..] => Err("a request can have only one redirect or rewrite".into()),
        [Some(PathChange::Prefix(_))] if !are_prefixes => {
            Err("ReplacePrefixMatch requires matches of the type PathPrefix".into())
        }
        _ => Ok(()),
    }
}

impl Translator<'_> {
    fn rule(&mut self, spec: &RuleSpec, rules: &mut Vec<Arc<Rule>>) -> Result<(), String> {
        let any = [MatchSpec::default()];
        let matches = if spec.matches.is_empty() {
            &any[..]
        } else {
            &spec.matches
        };
        let matches = matches
            .iter()
            .map(|one| Ok((self.path(one)?, self.conditions(one)?)));
        let matches: Vec<_> = matches.collect::<Result<_, String>>()?;
        let paths = Vec::from_iter(matches.iter().map(|(path, _)| path));
        let (action, outcome) = match self.action(spec, &paths) {
            Ok(action) => (action, Ok(())),
            Err(why) => {
                let backends = vec![failing("the route has an invalid rule; see its status")];
                (
                    Action {
                        backends,
                        ..Action::default()
                    },
                    Err(why),
                )
            }
        };
        let action = Arc::new(action);
        rules.extend(matches.into_iter().map(|(path, conditions)| {
            Arc::new(Rule {
                origin: self.origin.clone(),
                path,
                conditions,
                action: action.clone(),
                extent: None,
            })
        }));
        outcome
    }

    fn pattern(&mut self, text: &str) -> Result<Pattern, String> {
        self.patterns += 1;
        let pattern = match self.patterns > PATTERNS_MAX {
            true => Err(BadPattern::TooMany),
            false => Pattern::whole(text),
        };
        pattern.map_err(|error| error.to_string())
    }

    fn path(&mut self, spec: &MatchSpec) -> Result<PathMatch, String> {
        if self.origin.kind == Kind::GrpcRoute {
            return self.grpc_path(spec);
        }
        let text = spec.path.value.as_deref().unwrap_or("/");
        match spec.path.r#type.as_deref() {
            Some("RegularExpression") => self.pattern(text).map(PathMatch::Pattern),
            _ if !text.starts_with('/') => Err(format!("the path {text:?} must start with /")),
            Some("Exact") => Ok(PathMatch::Exact(text.to_owned())),
            None | Some("PathPrefix") => Ok(PathMatch::Prefix(text.to_owned())),
            Some(other) => Err(format!("the path match {other} is not supported")),
        }
    }

    fn grpc_path(&mut self, spec: &MatchSpec) -> Result<PathMatch, String> {
        let part = |name: &str| spec.method[name].as_str().filter(|text| !text.is_empty());
        let pattern = match (part("type"), part("service"), part("method")) {
            (Some("RegularExpression"), service, method) => {
                let [service, method] = [service, method].map(|one| one.unwrap_or("[^/]+"));
                format!("/(?:{service})/(?:{method})")
            }
            (_, Some(service), Some(method)) => {
                return Ok(PathMatch::Exact(format!("/{service}/{method}")));
            }
            (_, service, None) => {
                return Ok(PathMatch::Prefix(format!(
                    "/{}",
                    service.unwrap_or_default()
                )));
            }
            (_, None, Some(method)) => format!("/[^/]+/{}", regex::escape(method)),
        };
        // A service takes precedence over a method.
        let length = part("service").map_or(1, |service| service.len() + 1);
        Ok(PathMatch::Pattern(
            self.pattern(&pattern)?.ranked_as(length),
        ))
    }

    fn text(&mut self, spec: &Typed) -> Result<TextMatch, String> {
        let value = spec.value.as_deref().unwrap_or_default();
        match spec.r#type.as_deref() {
            None | Some("Exact") => Ok(TextMatch::Exact(value.to_owned())),
            Some("RegularExpression") => self.pattern(value).map(TextMatch::Pattern),
            Some(other) => Err(format!("the match {other} is not supported")),
        }
    }

    /// Of two matches with one name, the first counts.
    fn conditions(&mut self, spec: &MatchSpec) -> Result<Conditions, String> {
        let method = spec.method.as_str().map(str::parse).transpose();
        let mut all = Conditions {
            method: method.map_err(|_| "the method is invalid")?,
            ..Conditions::default()
        };
        for header in &spec.headers {
            let name = HeaderName::try_from(&header.name);
            let name = name.map_err(|_| format!("{:?} is not a header", header.name))?;
            if !all.headers.iter().any(|(known, _)| *known == name) {
                all.headers.push((name, self.text(header)?));
            }
        }
        for parameter in &spec.query_params {
            if !all.query.iter().any(|(known, _)| *known == parameter.name) {
                all.query
                    .push((parameter.name.clone(), self.text(parameter)?));
            }
        }
        Ok(all)
    }

    fn action(&mut self, spec: &RuleSpec, paths: &[&PathMatch]) -> Result<Action, String> {
        let (filters, mut backends) = (self.filters(&spec.filters)?, Vec::new());
        check(filters.iter(), paths)?;
        for reference in &spec.backend_refs {
            let own = self.filters(&reference.filters)?;
            check(filters.iter().chain(&own), paths)?;
            if own.iter().any(|filter| matches!(filter, Filter::Cors(_))) {
                return Err("CORS is a filter of a rule, not of a backend".into());
            }
            let invalid =
                || Target::Invalid("the route has an invalid backend; see its status".into());
            backends.push(Backend {
                target: self
                    .service(reference)
                    .map_or_else(invalid, Target::Service),
                weight: reference.weight.unwrap_or(1).clamp(0, 1_000_000) as u32,
                filters: own,
            });
        }
        // Without retries, both limit the same exchange.
        let whole = timeout(spec.timeouts.request.as_ref())?;
        let one = timeout(spec.timeouts.backend_request.as_ref())?;
        Ok(Action {
            filters,
            backends,
            timeout: whole.into_iter().chain(one).min(),
        })
    }

    fn filters(&mut self, specs: &[FilterSpec]) -> Result<Vec<Filter>, String> {
        let mut all = Vec::new();
        for spec in specs {
            if spec.r#type == "ExtensionRef" {
                let why = "The gateway has no extension filters";
                self.unresolved
                    .get_or_insert(Refusal::new("InvalidKind", why));
            }
            match spec
                .request_mirror
                .as_ref()
                .filter(|_| spec.r#type == "RequestMirror")
            {
                Some(mirror) => {
                    let (fraction, to) = (
                        filters::fraction(mirror)?,
                        self.service(&mirror.backend_ref),
                    );
                    all.extend(to.map(|to| Filter::Mirror { to, fraction }));
                }
                None => all.push(filters::translate(spec)?),
            }
        }
        Ok(all)
    }

    fn service(&mut self, reference: &Reference) -> Option<ServicePort> {
        let (kind, own) = (self.origin.kind.name(), &*self.origin.precedence.namespace);
        let name = reference.name.as_deref().unwrap_or_default();
        let namespace = reference.namespace.as_deref().unwrap_or(own);
        let is_granted = || {
            let grants = self.objects.grants(namespace);
            grants
                .iter()
                .any(|grant| grant.allows((kind, own), ("Service", name)))
        };
        let refusal = match reference.port.map(u16::try_from) {
            _ if !reference.is_core("Service") => Refusal::new(
                "InvalidKind",
                format!("The backend {name} must be a Service"),
            ),
            _ if namespace != own && !is_granted() => Refusal::new(
                "RefNotPermitted",
                format!("No ReferenceGrant in the namespace {namespace} allows the Service {name}"),
            ),
            Some(Ok(port)) => {
                let service = ServicePort {
                    namespace: namespace.into(),
                    name: name.into(),
                    port: Port::Number(port),
                };
                self.services.push(service.clone());
                return Some(service);
            }
            _ => Refusal::new(
                "BackendNotFound",
                format!("The backend {name} needs a port"),
            ),
        };
        self.unresolved.get_or_insert(refusal);
        None
    }
}
