//! Which workloads depend on a Service, Ingress, route, Broker, Trigger, claim or database.

use std::collections::{BTreeSet, HashMap};

use euston_data::names::{Bindings, application_of};
use k8s_openapi::api::networking::v1::Ingress;

use crate::objects::{CLAIM, Object, Objects, ROUTES, WORKLOADS};
use crate::report::Subject;

/// Stands for all databases whose names begin with one application's.
const OWN_DATABASES: &str = "Databases";
/// Workloads that are recorded for one object, which bounds the work if many Services select many workloads.
const USERS_MAX: usize = 32;

pub(super) type Pods<'a> = HashMap<Subject, Vec<&'a Object>>;

/// From an object to its workloads, or to the Services that lead to them.
#[derive(Default)]
pub(super) struct Usage(HashMap<Subject, Vec<Subject>>);

pub(super) fn subject_of(ingress: &Ingress) -> Subject {
    let meta = &ingress.metadata;
    let [namespace, name] =
        [&meta.namespace, &meta.name].map(|text| text.as_deref().unwrap_or_default());
    Subject::new(namespace, "Ingress", name)
}

pub(super) fn services_of(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let backends = ingress.spec.iter().flat_map(|spec| {
        let paths = spec
            .rules
            .iter()
            .flatten()
            .flat_map(|rule| &rule.http)
            .flat_map(|http| &http.paths);
        paths.map(|path| &path.backend).chain(&spec.default_backend)
    });
    backends.filter_map(|backend| Some(backend.service.as_ref()?.name.as_str()))
}

impl Usage {
    fn add(&mut self, kind: &str, name: &str, user: Subject) {
        let users = self
            .0
            .entry(Subject::new(&user.namespace, kind, name))
            .or_default();
        if users.len() < USERS_MAX && !users.contains(&user) {
            users.push(user);
        }
    }

    pub(super) fn new(objects: &Objects, pods: &Pods<'_>) -> Self {
        let (mut usage, mut by_label) = (Self::default(), HashMap::<_, Vec<_>>::new());
        for kind in WORKLOADS {
            for workload in objects.of(kind) {
                let Some(template) = &workload.spec.template else {
                    continue;
                };
                let labels = &template.metadata.labels;
                for (key, value) in labels {
                    let label = (&workload.metadata.namespace, key, Some(value.as_str()));
                    by_label
                        .entry(label)
                        .or_default()
                        .push((kind, workload, labels));
                }
                if let Ok(Some(bindings)) = Bindings::of(&template.metadata.annotations) {
                    usage.add(
                        OWN_DATABASES,
                        bindings.application(),
                        workload.subject(kind),
                    );
                    bindings
                        .shared()
                        .for_each(|name| usage.add("Database", name, workload.subject(kind)));
                }
            }
        }
        for (workload, pods) in pods {
            for claim in pods.iter().flat_map(|pod| pod.claims()) {
                usage.add(CLAIM, claim, workload.clone());
            }
        }
        for Object { metadata, spec, .. } in objects.of("Service") {
            let wanted = || {
                spec.selector
                    .iter()
                    .map(|(key, value)| (&metadata.namespace, key, value.as_str()))
            };
            let candidates = wanted().map(|label| by_label.get(&label).map_or(&[][..], |all| all));
            let fewest = candidates
                .min_by_key(|all| all.len())
                .unwrap_or_default()
                .iter();
            let selected = fewest.filter(|(.., labels)| {
                wanted().all(|(_, key, value)| labels.get(key).map(String::as_str) == value)
            });
            for (kind, workload, _) in selected.take(USERS_MAX) {
                usage.add("Service", &metadata.name, workload.subject(kind));
            }
        }
        for ingress in objects
            .ingresses
            .iter()
            .chain(&objects.routing.other_ingresses)
        {
            let Subject {
                namespace,
                kind,
                name,
            } = subject_of(ingress);
            services_of(ingress).for_each(|service| {
                usage.add(&kind, &name, Subject::new(&namespace, "Service", service))
            });
        }
        for kind in ROUTES {
            for Object { metadata, spec, .. } in objects.of(kind) {
                let backends = spec.rules.iter().flat_map(|rule| &rule.backend_refs);
                for to in backends.filter(|to| {
                    to.namespace
                        .as_ref()
                        .is_none_or(|there| *there == metadata.namespace)
                }) {
                    usage.add(
                        kind,
                        &metadata.name,
                        Subject::new(&metadata.namespace, "Service", &to.name),
                    );
                }
            }
        }
        for kind in ["Trigger", "PingSource"] {
            for Object { metadata, spec, .. } in objects.of(kind) {
                if let Some(to) = spec
                    .subscriber
                    .r#ref
                    .as_ref()
                    .filter(|to| to.kind == "Service")
                {
                    let service = Subject::new(&metadata.namespace, "Service", &to.name);
                    if kind == "Trigger" {
                        usage.add("Broker", &spec.broker, service.clone());
                    }
                    usage.add(kind, &metadata.name, service);
                }
            }
        }
        usage
    }

    pub(super) fn users(&self, subject: &Subject) -> &[Subject] {
        self.0.get(subject).map_or(&[], |users| users)
    }

    pub(super) fn affected_by<'a>(&'a self, subject: &'a Subject) -> BTreeSet<&'a Subject> {
        let users = self.users(subject).iter();
        match subject.kind.as_str() {
            "Deployment" | "StatefulSet" | "DaemonSet" | "Job" => [subject].into(),
            "Ingress" | "HTTPRoute" | "GRPCRoute" | "Broker" | "Trigger" | "PingSource" => {
                users.flat_map(|service| self.users(service)).collect()
            }
            "Database" => {
                let application = application_of(&subject.name).unwrap_or_default();
                users
                    .chain(self.users(&Subject::new(
                        &subject.namespace,
                        OWN_DATABASES,
                        application,
                    )))
                    .collect()
            }
            _ => users.collect(),
        }
    }
}
