//! What protections close, which of them are ignored, and what the isolation of teams affects.

use std::collections::{BTreeMap, HashSet};

use euston_api::ingress::is_ours;
use euston_gateway::annotations::{self, Defaults};
use euston_gateway::api::Objects as _;
use euston_gateway::policy::possible_service_of_url;
use euston_gateway::review::{self, Fault, Finding, Lookups, Source};
use euston_gateway::{budget, placement};

use super::Facts;
use crate::objects::WORKLOADS;
use crate::report::Severity::{Failure, Warning};
use crate::report::{Problem, Subject};
use crate::routing::Routing;

pub(super) const CLOSED: &str = "PathsClosed";

struct Known<'a> {
    routing: &'a Routing,
    services: HashSet<(&'a str, &'a str)>,
}

impl Lookups for Known<'_> {
    fn serves_class(&self, name: &str) -> Option<bool> {
        let mut all = self.routing.classes.iter();
        all.find(|one| one.metadata.name.as_deref() == Some(name))
            .map(is_ours)
    }

    fn has_service(&self, namespace: &str, name: &str) -> bool {
        self.services.contains(&(namespace, name))
    }
}

pub(super) fn subject_of(source: Source<'_>) -> Subject {
    Subject::new(
        source.namespace(),
        source.kind().name(),
        source.meta().name.as_deref().unwrap_or_default(),
    )
}

fn problem(subject: &Subject, finding: &Finding) -> Problem {
    let (severity, reason) = match finding.fault {
        Fault::Invalid | Fault::Unsupported | Fault::Detached => (Failure, CLOSED),
        Fault::Isolated => (Failure, "TeamIsolation"),
        Fault::NotIsolated => (Warning, "TeamIsolation"),
    };
    subject.problem(severity, reason, &finding.message(), &finding.remedy)
}

pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) {
    let (objects, routing) = (&facts.objects, &facts.objects.routing);
    let services = objects
        .of("Service")
        .iter()
        .map(|one| (&*one.metadata.namespace, &*one.metadata.name));
    let known = Known {
        routing,
        services: services.collect(),
    };
    let mut namespaces = BTreeMap::<_, Vec<_>>::new();
    for source in routing.sources(&objects.ingresses) {
        let findings = review::findings(source, routing, &known);
        out.extend(findings.iter().map(|one| problem(&subject_of(source), one)));
        namespaces
            .entry(source.namespace())
            .or_default()
            .push(source);
    }
    for (namespace, sources) in namespaces {
        for (kind, name) in budget::exceeding(sources) {
            out.push(problem(
                &Subject::new(namespace, kind.name(), &name),
                &Finding::over_budget(routing.is_isolated()),
            ));
        }
    }
    // The conditions of routes report the same.
    for ingress in &objects.ingresses {
        check_authentication(Source::Ingress(ingress), &known, out);
    }
    check_placement(facts, out);
    check_node_ports(facts, out);
}

fn check_node_ports(facts: &Facts, out: &mut Vec<Problem>) {
    let services = facts.objects.of("Service").iter();
    let open = services.filter(|one| one.spec.r#type == "NodePort");
    let open: HashSet<_> = open.map(|one| one.subject("Service")).collect();
    for ingress in &facts.objects.ingresses {
        let (source, mut all) = (
            Source::Ingress(ingress),
            ingress.metadata.annotations.iter().flatten(),
        );
        let rules = ingress
            .spec
            .iter()
            .flat_map(|spec| spec.rules.iter().flatten());
        let paths = rules
            .flat_map(|rule| &rule.http)
            .flat_map(|http| &http.paths);
        let mut backends = paths.flat_map(|path| &path.backend.service);
        if all.any(|(key, value)| annotations::restricts(key, value))
            && let Some(service) = backends
                .find(|to| open.contains(&Subject::new(source.namespace(), "Service", &to.name)))
        {
            let message = format!(
                "the node port of the Service {} is not under its restrictions",
                service.name
            );
            out.push(subject_of(source).problem(
                Warning,
                "ProtectionBypassed",
                &message,
                "give the Service the type ClusterIP",
            ));
        }
    }
}

fn check_authentication(source: Source<'_>, known: &Known<'_>, out: &mut Vec<Problem>) {
    let policy = annotations::read(source.kind(), source.meta(), Defaults::Euston).policy;
    let (subject, namespace) = (subject_of(source), source.namespace());
    let closed = |what: String, status: u16, remedy: &str| {
        let message = format!(
            "{what} does not exist, so every request for its paths on {} gets {status}",
            source.hosts()
        );
        subject.problem(Failure, CLOSED, &message, remedy)
    };
    if let Some(name) = policy.basic_auth.as_ref().map(|auth| &auth.secret) {
        match known.routing.passwords.get(&subject) {
            None => {
                let remedy = format!(
                    "`kubectl create secret generic -n {namespace} {name} --from-literal username=USER --from-literal password=PASSWORD`"
                );
                out.push(closed(format!("the password Secret {name}"), 403, &remedy));
            }
            Some(Some(why)) => {
                let message = format!("users in the Secret {name} cannot sign in: {why}");
                out.push(subject.problem(
                    Failure,
                    "PasswordsInvalid",
                    &message,
                    "replace the Secret",
                ));
            }
            Some(None) => {}
        }
    }
    // Another `a.b` may be a host outside the cluster, even if a namespace has the name of its top-level domain.
    let own = || {
        possible_service_of_url(&policy.external_auth.as_ref()?.url, namespace)
            .filter(|to| *to.namespace == *namespace)
    };
    if let Some(to) = policy.auth_service(namespace).or_else(own)
        && !known.has_service(&to.namespace, &to.name)
    {
        out.push(closed(
            format!("the Service {}/{} of its auth-url", to.namespace, to.name),
            500,
            "create it, or correct the URL",
        ));
    }
}

/// Admission refuses these, so an earlier release has stored them.
fn check_placement(facts: &Facts, out: &mut Vec<Problem>) {
    for kind in WORKLOADS.into_iter().chain(["Service", "SpinApp"]) {
        for object in facts.objects.of(kind) {
            let both = [object].into_iter().chain(object.spec.template.as_deref());
            for key in both.flat_map(|one| placement::misplaced(&one.metadata.annotations)) {
                let message = format!("the annotation {key} protects nothing here");
                out.push(object.subject(kind).problem(
                    Failure,
                    "ProtectionIgnored",
                    &message,
                    placement::REMEDY,
                ));
            }
        }
    }
}
