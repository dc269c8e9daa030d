//! Translates the rules of an HTTPRoute or a GRPCRoute.
//!
//! A rule with an invalid match is dropped, unless the route is protected. It then keeps its requests and responds with 500, as
//! does one with an invalid filter, because the filter may be what protects them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use euston_api::gateway::Extent;
use http::HeaderName;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::attach::{Parent, attach, is_detached, scopes, shadowed_hosts};
use super::listeners::precedence;
use super::types::{FilterSpec, MatchSpec, Reference, RouteSpec, RuleSpec, Typed};
use super::{Objects, Refusal, extent, filters, is_auth_confined, ungranted_auth_service};
use crate::annotations::{self, Defaults, Settings};
use crate::model::{
    Action, Backend, Conditions, Filter, HostRules, Kind, Options, Origin, PathChange, PathMatch,
    Port, RouteSet, Rule, Rules, ServicePort, Target, TextMatch,
};
use crate::pattern::{BadPattern, PATTERNS_MAX, Pattern};

/// A route as nodes serve it, and what its status depends on.
#[derive(Debug)]
pub struct Translation<'a> {
    /// Its rules on the sockets of its listeners.
    pub rules: Rules,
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
    /// The protected paths whose matches cannot be evaluated.
    pub unmatchable: Vec<String>,
}

struct Translator<'a> {
    /// That of the current rule.
    origin: Arc<Origin>,
    objects: &'a dyn Objects,
    options: Arc<Options>,
    patterns: usize,
    unmatchable: Vec<String>,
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
    let precedence = precedence(meta);
    let from = (kind, &*precedence.namespace);
    let Settings {
        policy,
        mut options,
        ..
    } = annotations::read(kind, meta, Defaults::Euston);
    options.is_auth_confined = is_auth_confined(from, &policy, objects);
    let ungranted = ungranted_auth_service(from, &policy, objects)
        .filter(|_| objects.is_isolated() && policy.auth_service(from.1).is_some());
    let parents = attach(from, spec, objects);
    let shadowed = match objects.is_isolated() {
        true => shadowed_hosts(&parents),
        false => BTreeSet::new(),
    };
    if !shadowed.is_empty() {
        options.listeners = scopes(&parents);
    }
    let options = Arc::new(options);
    let origin = Arc::new(Origin {
        kind,
        precedence,
        policy,
    });
    let mut translator = Translator {
        origin: origin.clone(),
        objects,
        options: options.clone(),
        patterns: 0,
        services: Vec::from_iter(origin.policy.auth_service(&origin.precedence.namespace)),
        unresolved: ungranted.map(|to| not_permitted(&to.namespace, &to.name)),
        unmatchable: Vec::new(),
    };
    let (mut rules, mut invalid) = (Vec::new(), Vec::new());
    for (index, rule) in spec.rules.iter().enumerate() {
        translator.origin = origin_of(rule, &origin);
        if let Err(why) = translator.rule(rule, &mut rules) {
            invalid.push(format!("spec.rules[{index}]: {why}"));
        }
    }
    let mut sockets = BTreeMap::<_, HostRules>::new();
    let on_host = |host: &str| (host.to_ascii_lowercase().into(), rules.clone());
    for (socket, attachment) in parents.iter().flat_map(Parent::served) {
        sockets
            .entry(socket)
            .or_default()
            .extend(attachment.hosts.iter().map(|host| on_host(host)));
    }
    let mut unserved = shadowed;
    unserved.retain(|host| spec.hostnames.iter().any(|own| own == host));
    if is_detached(spec, &parents) {
        unserved.extend(spec.hostnames.iter().map(String::as_str));
        unserved.extend(spec.hostnames.is_empty().then_some(""));
    }
    let detached = unserved
        .into_iter()
        .filter(|_| options.protects(&origin.policy))
        .map(on_host)
        .collect();
    Translation {
        rules: Rules {
            set: RouteSet {
                origin,
                sockets,
                tls_hosts: BTreeSet::new(),
                default: None,
            },
            options,
            detached,
        },
        parents,
        services: translator.services,
        unmatchable: translator.unmatchable,
        unresolved: translator.unresolved,
        has_valid_rule: invalid.is_empty() || invalid.len() < spec.rules.len(),
        invalid,
    }
}

/// Other gateways authenticate with these filters, so a rule that has one is closed in every spelling.
fn origin_of(rule: &RuleSpec, route: &Arc<Origin>) -> Arc<Origin> {
    let mut all = rule
        .backend_refs
        .iter()
        .flat_map(|one| &one.filters)
        .chain(&rule.filters);
    let mut origin = route.clone();
    if let Some(filter) = all.find(|one| matches!(&*one.r#type, "ExternalAuth" | "ExtensionRef")) {
        Arc::make_mut(&mut origin).policy.unenforced = Some(filter.r#type.as_str().into());
    }
    origin
}

fn not_permitted(namespace: &str, name: &str) -> Refusal {
    let why = format!("No ReferenceGrant in the namespace {namespace} allows the Service {name}");
    Refusal::new("RefNotPermitted", why)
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
        let mut error = None;
        let matches = Vec::from_iter(matches.iter().map(|one| self.widest_match(one, &mut error)));
        if let Some(why) = error.take_if(|_| !self.options.protects(&self.origin.policy)) {
            return Err(why);
        }
        let paths = Vec::from_iter(matches.iter().map(|(path, ..)| path));
        let (action, outcome) = match error.map_or_else(|| self.action(spec, &paths), Err) {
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
        rules.extend(matches.into_iter().map(|(path, conditions, extent)| {
            Arc::new(Rule {
                origin: self.origin.clone(),
                path,
                conditions,
                action: action.clone(),
                extent,
            })
        }));
        outcome
    }

    /// Translates a match, with its [`Rule::extent`]. An invalid part sets `error`, and the result covers all that it could match.
    fn widest_match(
        &mut self,
        spec: &MatchSpec,
        error: &mut Option<String>,
    ) -> (PathMatch, Conditions, Option<(String, Extent)>) {
        let (path, conditions) = (self.path(spec), self.conditions(spec));
        let why = path.as_ref().err().or(conditions.as_ref().err()).cloned();
        let text = extent::text(spec);
        let extent = match &path {
            _ if !self.options.protects(&self.origin.policy) => None,
            Ok(path) => extent::of_valid(path),
            Err(_) => Some(extent::of_invalid(&text)),
        };
        if (why.is_some() && self.options.protects(&self.origin.policy))
            || matches!(extent, Some((_, Extent::Unknown)))
        {
            let suffix = if conditions.is_err() {
                " with its conditions"
            } else {
                ""
            };
            self.unmatchable.push(format!("{text}{suffix}"));
        }
        *error = error.take().or(why);
        (
            path.unwrap_or(PathMatch::Exact(text)),
            conditions.unwrap_or_default(),
            extent,
        )
    }

    fn pattern(&mut self, text: &str) -> Result<Pattern, String> {
        self.patterns += 1;
        let is_over_budget = self
            .objects
            .is_over_budget(self.origin.kind, &self.origin.precedence);
        let pattern = match is_over_budget || self.patterns > PATTERNS_MAX {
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
            _ if namespace != own && !is_granted() => not_permitted(namespace, name),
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
