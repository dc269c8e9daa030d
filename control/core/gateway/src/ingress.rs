//! Translates an Ingress, and finds what keeps it from working.

use std::collections::BTreeSet;
use std::sync::Arc;

use euston_api::gateway::{Extent, Precedence, restricted_extent, uses_regex, wildcard_of};
use euston_api::ingress::{
    ACME_CHALLENGE_GROUP, ACME_CHALLENGE_KIND, CLASS, CONTROLLER, TLS_ACME, class_of, secrets_of,
};
use http::StatusCode;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::annotations::{self, Defaults, Settings};
use crate::api::{self, NoObjects, Objects};
use crate::class;
use crate::model::{
    Action, Backend, Conditions, Filter, HostRules, Kind, Origin, PathChange, PathMatch, Port,
    Redirect, RouteSet, Rule, Rules, ServicePort, Socket, Target, TextMatch,
};
use crate::pattern::{BadPattern, PATTERNS_MAX, Pattern};
use crate::policy::Policy;

/// Problems that are reported for one Ingress.
const PROBLEMS_MAX: usize = 16;

fn target(namespace: &Arc<str>, ingress: &str, backend: &IngressBackend) -> Target {
    let Some(service) = &backend.service else {
        return match &backend.resource {
            Some(resource)
                if resource.kind == ACME_CHALLENGE_KIND
                    && resource.api_group.as_deref() == Some(ACME_CHALLENGE_GROUP) =>
            {
                Target::AcmeChallenge(resource.name.as_str().into())
            }
            _ => Target::Invalid(
                format!("the backend of the Ingress {ingress} is not a Service").into(),
            ),
        };
    };
    let port = service.port.clone().unwrap_or_default();
    let number = port.number.and_then(|number| u16::try_from(number).ok());
    Target::Service(ServicePort {
        namespace: namespace.clone(),
        name: service.name.as_str().into(),
        port: match number {
            Some(number) if number > 0 => Port::Number(number),
            _ => Port::Name(port.name.unwrap_or_default().into()),
        },
    })
}

pub(crate) fn paths(ingress: &Ingress) -> impl Iterator<Item = &HTTPIngressPath> {
    let rules = ingress
        .spec
        .iter()
        .flat_map(|spec| spec.rules.iter().flatten());
    rules.flat_map(|rule| rule.http.iter().flat_map(|http| &http.paths))
}

/// The backends of an Ingress's paths, and its default one.
pub fn backends(ingress: &Ingress) -> impl Iterator<Item = &IngressBackend> {
    let default = ingress.spec.iter().flat_map(|spec| &spec.default_backend);
    paths(ingress).map(|path| &path.backend).chain(default)
}

fn path_text(path: &HTTPIngressPath) -> &str {
    path.path.as_deref().unwrap_or("/")
}

/// `index` counts the paths of the Ingress.
fn path_match(
    path: &HTTPIngressPath,
    index: usize,
    has_patterns: bool,
) -> Result<PathMatch, BadPattern> {
    let text = path_text(path);
    match path.path_type.as_str() {
        "Exact" => Ok(PathMatch::Exact(text.to_owned())),
        _ if has_patterns && index >= PATTERNS_MAX => Err(BadPattern::TooMany),
        _ if has_patterns => Pattern::location(text).map(PathMatch::Pattern),
        _ => Ok(PathMatch::Prefix(text.to_owned())),
    }
}

/// Those of the rules' hosts that `spec.tls` covers.
fn tls_hosts(ingress: &Ingress, hosts: &HostRules) -> BTreeSet<Box<str>> {
    let entries = || {
        ingress
            .spec
            .iter()
            .flat_map(|spec| spec.tls.iter().flatten())
    };
    let is_for_all = entries().any(|tls| tls.hosts.as_ref().is_none_or(Vec::is_empty));
    let named = entries().flat_map(|tls| tls.hosts.iter().flatten());
    let named = BTreeSet::from_iter(named.map(String::as_str));
    let is_covered = |host: &str| {
        named.contains(host) || wildcard_of(host).is_some_and(|any| named.contains(&*any))
    };
    let hosts = hosts.keys().filter(|host| is_for_all || is_covered(host));
    hosts.cloned().collect()
}

/// Translates an Ingress; `None` for one without a name or a spec, which no API server stores.
pub fn translate(ingress: &Ingress, defaults: Defaults) -> Option<Rules> {
    translate_with(ingress, defaults, &NoObjects)
}

/// Translates an Ingress, given its class if that exists; `None` if it has no effect on this gateway.
pub fn translate_in(
    ingress: &Ingress,
    class: Option<&IngressClass>,
    objects: &dyn Objects,
) -> Option<Rules> {
    if let Some(class) = class {
        return translate_with(ingress, class::defaults(class)?, objects);
    }
    let mut rules = translate_with(ingress, Defaults::Euston, objects)?;
    rules.detached = std::mem::take(&mut rules.set.sockets)
        .into_values()
        .next()?;
    rules.set.default = None;
    rules
        .options
        .protects(&rules.set.origin.policy)
        .then_some(rules)
}

fn translate_with(ingress: &Ingress, defaults: Defaults, objects: &dyn Objects) -> Option<Rules> {
    let (meta, spec) = (&ingress.metadata, ingress.spec.as_ref()?);
    let name = meta.namespace.as_ref().and(meta.name.as_ref())?;
    let Settings {
        mut policy,
        mut options,
        filters,
        has_patterns,
        app_root,
        ..
    } = annotations::read(Kind::Ingress, meta, defaults);
    let precedence = Precedence::of(ingress);
    options.is_auth_confined =
        api::is_auth_confined((Kind::Ingress, &precedence.namespace), &policy, objects);
    let is_protected = options.protects(&policy);
    let is_over_budget = objects.is_over_budget(Kind::Ingress, &precedence);
    if let Some(canary) = policy.canary.as_mut().filter(|_| is_over_budget) {
        canary
            .header
            .take_if(|(_, value)| matches!(value, Some(TextMatch::Pattern(_))));
    }
    let origin = Arc::new(Origin {
        kind: Kind::Ingress,
        precedence,
        policy,
    });
    let action = |backend| Action {
        filters: filters.clone(),
        backends: vec![Backend {
            target: target(&origin.precedence.namespace, name, backend),
            weight: 1,
            filters: Vec::new(),
        }],
        timeout: None,
    };
    let rule = |path, extent, action| {
        Arc::new(Rule {
            origin: origin.clone(),
            path,
            conditions: Conditions::default(),
            action: Arc::new(action),
            extent,
        })
    };
    let (mut hosts, mut count) = (HostRules::new(), 0..);
    for one in spec.rules.iter().flatten() {
        let host = one.host.as_deref().unwrap_or_default();
        let of_host = hosts.entry(host.into()).or_default();
        if let Some(root) = app_root.as_ref().filter(|_| of_host.is_empty()) {
            of_host.push(rule(PathMatch::Exact("/".into()), None, redirect(root)));
        }
        let paths = one.http.iter().flat_map(|http| &http.paths);
        for (path, index) in paths.zip(count.by_ref()) {
            let matched = match is_over_budget && has_patterns && path.path_type != "Exact" {
                true => Err(BadPattern::TooMany),
                false => path_match(path, index, has_patterns),
            };
            let is_evaluated = matches!(matched, Ok(PathMatch::Pattern(_)));
            let extent = is_protected.then(|| extent(ingress, path, &origin.policy, is_evaluated));
            let extent = extent.flatten().map(|(start, extent)| {
                // A dot stands for any character, and no pattern is left to match the others.
                match start.split_once('.').filter(|_| matched.is_err()) {
                    Some((start, _)) => (start.to_owned(), Extent::Unknown),
                    None => (start, extent),
                }
            });
            // An invalid pattern matches only its own text, but still restricts.
            let matched = matched.unwrap_or_else(|_| PathMatch::Exact(path_text(path).into()));
            let mut action = action(&path.backend);
            skip_identical_rewrite(&mut action, path_text(path));
            of_host.push(rule(matched, extent, action));
        }
    }
    let default = spec.default_backend.as_ref().map(|backend| {
        let mut action = action(backend);
        // Only a path can be rewritten.
        let is_rewrite = |filter: &Filter| matches!(filter, Filter::Rewrite { path: Some(_), .. });
        action.filters.retain(|filter| !is_rewrite(filter));
        rule(PathMatch::Prefix("/".into()), None, action)
    });
    let set = RouteSet {
        tls_hosts: tls_hosts(ingress, &hosts),
        sockets: [(Socket::HTTP, hosts.clone()), (Socket::HTTPS, hosts)].into(),
        default,
        origin: origin.clone(),
    };
    Some(Rules {
        options: Arc::new(options),
        ..set.into()
    })
}

/// ingress-nginx does not rewrite a path that equals its `rewrite-target`.
fn skip_identical_rewrite(action: &mut Action, text: &str) {
    for filter in &mut action.filters {
        if let Filter::Rewrite { path, .. } = filter {
            path.take_if(|change| matches!(change, PathChange::Template(target) if target == text));
        }
    }
}

fn redirect(to: &str) -> Action {
    Action {
        filters: vec![Filter::Redirect(Redirect {
            status: StatusCode::FOUND,
            tls: None,
            host: None,
            port: None,
            path: Some(PathChange::Template(to.replace('$', "%24"))),
        })],
        ..Action::default()
    }
}

/// See [`Rule::extent`]. A pattern with an enforced restriction covers only what it matches, unless it amounts to a prefix.
fn extent(
    ingress: &Ingress,
    path: &HTTPIngressPath,
    policy: &Policy,
    is_evaluated: bool,
) -> Option<(String, Extent)> {
    let found = restricted_extent(path, uses_regex(ingress));
    let is_exact = is_evaluated && policy.unenforced.is_none() && found.1 == Extent::Unknown;
    (!is_exact).then_some(found)
}

/// The paths of a restricted Ingress that the gateway cannot match, so that it restricts all that start like them.
pub(crate) fn unmatchable_paths(ingress: &Ingress) -> BTreeSet<&str> {
    let settings = annotations::read(Kind::Ingress, &ingress.metadata, Defaults::Euston);
    let restricted = paths(ingress).filter(|_| settings.protects());
    let unknown = restricted.enumerate().filter(|(index, path)| {
        let matched = path_match(path, *index, settings.has_patterns);
        let is_evaluated = matches!(matched, Ok(PathMatch::Pattern(_)));
        extent(ingress, path, &settings.policy, is_evaluated)
            .is_some_and(|(_, extent)| extent == Extent::Unknown)
    });
    unknown.map(|(_, path)| path_text(path)).collect()
}

/// The objects that an Ingress names.
pub trait References {
    /// The class of that name.
    fn class(&self, name: &str) -> Option<Arc<IngressClass>>;
    /// The Service of that name.
    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>>;
    /// Whether the Secret exists.
    fn has_secret(&self, namespace: &str, name: &str) -> bool;
}

/// Why an Ingress or a route does not work as written.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// For an event.
    pub reason: &'static str,
    /// The cause and the remedy.
    pub message: String,
}

impl Problem {
    /// The message with a capital letter.
    pub fn sentence(&self) -> String {
        let mut letters = self.message.chars();
        letters
            .next()
            .map(|first| first.to_ascii_uppercase())
            .into_iter()
            .chain(letters)
            .collect()
    }
}

fn problem(reason: &'static str, message: String) -> Problem {
    Problem { reason, message }
}

/// Whether the certificates of an object with these annotations are obtained through ACME.
pub fn wants_acme(meta: &ObjectMeta) -> bool {
    meta.annotations.as_ref().is_some_and(|all| {
        // Charts request a certificate from cert-manager with the last two.
        all.get(TLS_ACME).is_some_and(|value| value == "true")
            || all.contains_key("cert-manager.io/cluster-issuer")
            || all.contains_key("cert-manager.io/issuer")
    })
}

fn class_problem(name: Option<&str>) -> Problem {
    let message = match name {
        None => format!(
            "the Ingress has no class, so it is not served; set spec.ingressClassName to {CLASS}"
        ),
        Some(name) => {
            let defaults = match name.contains("nginx") {
                true => format!(" and the annotation {}: nginx", class::DEFAULTS),
                false => String::new(),
            };
            format!(
                "the IngressClass {name:?} does not exist, so the Ingress is not served; create it with spec.controller: {CONTROLLER}{defaults}, or use the class {CLASS}"
            )
        }
    };
    problem("ClassNotFound", message)
}

/// The problem of a backend, given its Service if that exists.
pub fn service_problem(to: &ServicePort, service: Option<&Service>) -> Option<Problem> {
    let ServicePort { name, port, .. } = to;
    let Some(spec) = service.map(|service| service.spec.as_ref()) else {
        let why = format!(
            "the Service {name:?} does not exist, so its requests fail; create it, or correct the name"
        );
        return Some(problem("ServiceNotFound", why));
    };
    let mut ports = spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let (has_port, port) = match port {
        Port::Number(number) => (
            ports.any(|one| one.port == i32::from(*number))
                || spec.is_some_and(|spec| spec.external_name.is_some()),
            number.to_string(),
        ),
        Port::Name(name) => (
            ports.any(|one| one.name.as_deref() == Some(name)),
            format!("{name:?}"),
        ),
    };
    let why =
        format!("the Service {name:?} has no port {port}, so its requests fail; correct the port");
    (!has_port).then(|| problem("ServicePortNotFound", why))
}

/// The problem of a password's Secret that does not exist.
pub fn missing_passwords(name: &str) -> Problem {
    let why = format!(
        "the Secret {name:?} does not exist, so every request gets 403; create it with the keys username and password"
    );
    problem("SecretNotFound", why)
}

/// The problems of an Ingress. It has none if its class belongs to another controller.
pub fn problems(ingress: &Ingress, all: &impl References) -> Vec<Problem> {
    let Some(class) = class_of(ingress).and_then(|name| all.class(name)) else {
        return vec![class_problem(class_of(ingress))];
    };
    let Some(defaults) = class::defaults(&class) else {
        return Vec::new();
    };
    let settings = annotations::read(Kind::Ingress, &ingress.metadata, defaults);
    let (namespace, mut found) = (Precedence::of(ingress).namespace, BTreeSet::new());
    for backend in backends(ingress) {
        if let Target::Service(to) = target(&namespace, "", backend) {
            found.extend(service_problem(
                &to,
                all.service(&namespace, &to.name).as_deref(),
            ));
        }
    }
    if let Some(to) = settings.policy.auth_service(&namespace) {
        found.extend(service_problem(
            &to,
            all.service(&to.namespace, &to.name).as_deref(),
        ));
    }
    for (index, path) in paths(ingress).enumerate() {
        let text = path_text(path);
        let why = match path_match(path, index, settings.has_patterns) {
            Err(error) => format!("the path {text:?} is not served: {error}"),
            // A canary's paths only name those of its production Ingress.
            Ok(_) if settings.policy.canary.is_some() => continue,
            Ok(PathMatch::Prefix(_)) if text.contains(['(', '[', '*']) => format!(
                "the path {text:?} is matched as plain text; use a prefix, or set {}use-regex: \"true\"",
                annotations::NGINX
            ),
            Ok(_) => continue,
        };
        found.insert(problem("InvalidPath", why));
    }
    let certificates = secrets_of(ingress).filter(|_| !wants_acme(&ingress.metadata));
    for name in certificates.filter(|name| !all.has_secret(&namespace, name)) {
        let why = format!(
            "the Secret {name:?} does not exist, so HTTPS has no certificate but one that running nodes have kept; create it with `kubectl create secret tls`, or set the annotation {}: \"true\"",
            TLS_ACME
        );
        found.insert(problem("SecretNotFound", why));
    }
    let passwords = settings.policy.basic_auth.iter().map(|auth| &*auth.secret);
    let missing = passwords.filter(|name| !all.has_secret(&namespace, name));
    found.extend(missing.map(missing_passwords));
    found.into_iter().take(PROBLEMS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    struct Shop;

    impl References for Shop {
        fn class(&self, name: &str) -> Option<Arc<IngressClass>> {
            let controller = match name {
                "euston" => CONTROLLER,
                "other" => "example.org/other",
                _ => return None,
            };
            serde_json::from_value(json!({"spec": {"controller": controller}})).ok()
        }

        fn service(&self, _: &str, name: &str) -> Option<Arc<Service>> {
            let service = json!({"spec": {"ports": [{"port": 80}]}});
            serde_json::from_value(service)
                .ok()
                .filter(|_| name == "web")
        }

        fn has_secret(&self, _: &str, name: &str) -> bool {
            name == "tls"
        }
    }

    fn ingress(text: &str, annotations: Value) -> Ingress {
        let [class, path, service, port, secret] = text.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let backend =
            json!({"service": {"name": service, "port": {"number": port.parse::<u16>().unwrap()}}});
        let paths =
            json!([{"path": path, "pathType": "ImplementationSpecific", "backend": backend}]);
        serde_json::from_value(json!({
            "metadata": {"namespace": "shop", "name": "web", "annotations": annotations},
            "spec": {"ingressClassName": class, "tls": [{"secretName": secret}], "rules": [{"http": {"paths": paths}}]},
        }))
        .unwrap()
    }

    #[test]
    fn each_missing_object_and_bad_path_is_a_problem() {
        let regex = json!({"nginx.ingress.kubernetes.io/use-regex": "true"});
        for (text, annotations, expect) in [
            ("euston / web 80 tls", json!({}), ""),
            ("nginx / web 80 tls", json!({}), "ClassNotFound"),
            ("other / none 80 none", json!({}), ""),
            (
                "euston / none 80 none",
                json!({}),
                "SecretNotFound ServiceNotFound",
            ),
            ("euston / web 81 tls", json!({}), "ServicePortNotFound"),
            (
                "euston / web 80 none",
                json!({"cert-manager.io/issuer": "a"}),
                "",
            ),
            (
                "euston / web 80 tls",
                json!({"euston.dev/basic-auth-secret": "a"}),
                "SecretNotFound",
            ),
            (
                "euston / web 80 tls",
                json!({"euston.dev/auth-url": "http://login/check"}),
                "ServiceNotFound",
            ),
            (
                "euston / web 80 tls",
                json!({"euston.dev/auth-url": "https://$host/check"}),
                "",
            ),
            ("euston /a/(.*) web 80 tls", json!({}), "InvalidPath"),
            ("euston /a/(.*) web 80 tls", regex.clone(), ""),
            ("euston /(?!a) web 80 tls", regex.clone(), "InvalidPath"),
            ("euston /(.{900}){900} web 80 tls", regex, "InvalidPath"),
        ] {
            let found = problems(&ingress(text, annotations), &Shop);
            let reasons = Vec::from_iter(found.iter().map(|one| one.reason));
            assert_eq!(reasons.join(" "), expect, "{text}");
        }
    }

    #[test]
    fn a_restricted_pattern_must_be_one_that_the_gateway_evaluates() {
        for (path, key, expect) in [
            ("/v[0-9]/key", "euston.dev/basic-auth-secret", 0),
            ("/v[0-9]/key", "haproxy.org/auth-type", 1),
            ("/v(?!1)/key", "euston.dev/basic-auth-secret", 1),
        ] {
            let annotations = json!({"nginx.ingress.kubernetes.io/use-regex": "true", key: "a"});
            let ingress = ingress(&format!("euston {path} web 80 tls"), annotations);
            assert_eq!(unmatchable_paths(&ingress).len(), expect, "{path} {key}");
        }
    }
}
