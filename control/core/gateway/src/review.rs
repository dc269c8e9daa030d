//! Explains where the translation of an object closes paths, or reaches into another team's. Admission refuses or warns of
//! these findings, and `euston status` reports them.

use std::collections::BTreeSet;

use euston_api::gateway::rule_hosts;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::annotations::{self, Defaults};
use crate::api::{self, Objects, Route, RouteSpec};
use crate::class::ISOLATE_TEAMS;
use crate::ingress;
use crate::model::Kind;
use crate::pattern::PATTERNS_PER_NAMESPACE;

/// The names in one list of a message.
const LISTED_MAX: usize = 4;

/// An object with rules.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub enum Source<'a> {
    Ingress(&'a Ingress),
    Route(Kind, &'a ObjectMeta, &'a RouteSpec),
}

#[allow(missing_docs)]
impl<'a> Source<'a> {
    pub fn route<R: Route>(route: &'a R) -> Self {
        Self::Route(R::OF, route.metadata(), route.spec())
    }

    pub fn kind(self) -> Kind {
        match self {
            Self::Ingress(_) => Kind::Ingress,
            Self::Route(kind, ..) => kind,
        }
    }

    pub fn meta(self) -> &'a ObjectMeta {
        match self {
            Self::Ingress(ingress) => &ingress.metadata,
            Self::Route(_, meta, _) => meta,
        }
    }

    pub fn namespace(self) -> &'a str {
        self.meta().namespace.as_deref().unwrap_or_default()
    }

    /// Its hosts, for a message.
    pub fn hosts(self) -> String {
        let all = match self {
            Self::Ingress(ingress) => rule_hosts(ingress),
            Self::Route(_, _, spec) => spec.hostnames.iter().map(String::as_str).collect(),
        };
        if all.is_empty() {
            "any host".to_owned()
        } else {
            listed(all)
        }
    }
}

fn listed(all: BTreeSet<&str>) -> String {
    let more = (all.len() > LISTED_MAX).then_some("...");
    Vec::from_iter(all.into_iter().take(LISTED_MAX).chain(more)).join(", ")
}

/// What findings depend on beside [`Objects`].
pub trait Lookups {
    /// Whether an IngressClass is this gateway's; `None` if it does not exist.
    fn serves_class(&self, name: &str) -> Option<bool>;
    /// Whether the Service exists.
    fn has_service(&self, namespace: &str, name: &str) -> bool;
}

/// The kinds of findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A protection is invalid. Admission refuses it, and a stored object is closed.
    Invalid,
    /// A restriction for another controller cannot be enforced. The object is accepted, so that its chart installs, and closed.
    Unsupported,
    /// See [`Rules::detached`](crate::model::Rules::detached).
    Detached,
    /// The isolation of teams keeps a part of the object from working.
    Isolated,
    /// A part of the object works only while teams are not isolated.
    NotIsolated,
}

/// One fault of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its kind.
    pub fault: Fault,
    /// What is wrong.
    pub cause: String,
    /// What happens to requests.
    pub effect: String,
    /// What to do.
    pub remedy: String,
}

impl Finding {
    fn new(fault: Fault, cause: String, effect: &str, remedy: &str) -> Self {
        Self {
            fault,
            cause,
            effect: effect.to_owned(),
            remedy: remedy.to_owned(),
        }
    }

    fn between_teams(is_isolated: bool, cause: String, effect: &str, remedy: &str) -> Self {
        match is_isolated {
            true => Self::new(Fault::Isolated, cause, effect, remedy),
            false => Self::new(
                Fault::NotIsolated,
                cause,
                &format!("{effect} once {ISOLATE_TEAMS} is set"),
                remedy,
            ),
        }
    }

    /// For an object that exceeds the [budget](crate::budget) of its namespace.
    pub fn over_budget(is_isolated: bool) -> Self {
        let cause = format!(
            "the namespace's Ingresses and routes have more than {PATTERNS_PER_NAMESPACE} regular expressions"
        );
        Self::between_teams(
            is_isolated,
            cause,
            "the newest are not served",
            "use prefixes instead",
        )
    }

    /// The cause and the effect.
    pub fn message(&self) -> String {
        format!("{}, so {}", self.cause, self.effect)
    }
}

/// The protections in an object's metadata that cannot be enforced.
pub fn of_metadata(kind: Kind, meta: &ObjectMeta, hosts: &str) -> Vec<Finding> {
    let settings = annotations::read(kind, meta, Defaults::Euston);
    let found = settings.unenforced.iter().map(|(key, why)| {
        let value = meta.annotations.as_ref().and_then(|all| all.get(*key));
        let is_foreign = value.is_some_and(|value| annotations::is_foreign_restriction(key, value));
        Finding::new(
            if is_foreign {
                Fault::Unsupported
            } else {
                Fault::Invalid
            },
            format!("the gateway cannot enforce {key} ({why})"),
            &format!("every request for its paths on {hosts} gets 403"),
            "correct or remove it",
        )
    });
    found.collect()
}

fn unmatchable(pattern: &str) -> Finding {
    Finding::new(
        Fault::Invalid,
        format!("it restricts access to the pattern {pattern:?}, which the gateway cannot match"),
        "it restricts all paths that start like it",
        "list the paths as prefixes",
    )
}

fn detached(source: Source<'_>, missing: &str, field: &str) -> Finding {
    Finding::new(
        Fault::Detached,
        format!("it has protections but {missing}"),
        &format!(
            "they apply to its paths on {} in the namespace's other Ingresses and routes",
            source.hosts()
        ),
        &format!("correct {field}"),
    )
}

/// The findings of an object. An Ingress of another controller has none.
pub fn findings(source: Source<'_>, objects: &dyn Objects, known: &dyn Lookups) -> Vec<Finding> {
    let (kind, meta, namespace) = (source.kind(), source.meta(), source.namespace());
    let settings = annotations::read(kind, meta, Defaults::Euston);
    let policy = &settings.policy;
    let mut found = of_metadata(kind, meta, &source.hosts());
    match source {
        Source::Ingress(one) => {
            match euston_api::ingress::class_of(one).and_then(|name| known.serves_class(name)) {
                Some(false) => return Vec::new(),
                None if settings.protects() => found.push(detached(
                    source,
                    "no existing class",
                    "spec.ingressClassName",
                )),
                _ => {}
            }
            found.extend(ingress::unmatchable_paths(one).into_iter().map(unmatchable));
        }
        Source::Route(_, _, spec) => {
            let parents = api::attach((kind, namespace), spec, objects);
            if settings.protects() {
                let patterns = api::translate(kind, meta, spec, objects).unmatchable;
                found.extend(patterns.iter().map(|pattern| unmatchable(pattern)));
                if api::is_detached(spec, &parents) {
                    found.push(detached(
                        source,
                        "a parent that does not serve it",
                        "spec.parentRefs or the Gateway",
                    ));
                }
            }
            let shadowed = api::shadowed_hosts(&parents);
            // With isolation, a wildcard beside a more specific listener is the intended use.
            let is_lost = |host: &&str| {
                !objects.is_isolated() || spec.hostnames.iter().any(|own| own == host)
            };
            let lost = BTreeSet::from_iter(shadowed.into_iter().filter(is_lost));
            if !lost.is_empty() {
                let cause = format!("a more specific listener has {}", listed(lost));
                let remedy = "attach it to that listener if it needs them";
                found.push(Finding::between_teams(
                    objects.is_isolated(),
                    cause,
                    "the route gets none of those requests",
                    remedy,
                ));
            }
        }
    }
    if let Some(to) = api::ungranted_auth_service((kind, namespace), policy, objects)
        && (policy.auth_service(namespace).is_some() || known.has_service(&to.namespace, &to.name))
    {
        let cause = format!(
            "no ReferenceGrant in the namespace {} allows the Service {} of its auth-url",
            to.namespace, to.name
        );
        let remedy = format!(
            "create one there for the kind {} of the namespace {namespace}",
            kind.name()
        );
        found.push(Finding::between_teams(
            objects.is_isolated(),
            cause,
            "every request gets 500",
            &remedy,
        ));
    }
    found
}
