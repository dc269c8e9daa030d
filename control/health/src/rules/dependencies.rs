//! What applications depend on: databases, Brokers, Triggers, claims and Ingresses.

use std::collections::{BTreeSet, HashMap, HashSet};

use euston_api::gateway::{Reservations, rule_hosts};
use euston_api::ingress::secrets_of;
use euston_api::time::human_duration;
use euston_knative::eventing::BrokerSettings;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::groups::Group;
use super::{Facts, gateways, usage};
use crate::facts::Server;
use crate::objects::CLAIM;
use crate::report::Severity::{self, Failure, Warning};
use crate::report::{Problem, State, Subject};

/// An older event is late. A status is up to 3 s old.
const LATE_SECONDS: i64 = 10;
/// Without a failed attempt, the subscriber may only be slow. This is also the threshold of `EustonEventBacklogOld`.
const STALLED_SECONDS: i64 = 600;

pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) {
    check_databases(facts, out);
    check_events(facts, out);
    check_waiting_events(facts, out);
    check_ingresses(facts, out);
    gateways::check(facts, out);
    for claim in facts.objects.of(CLAIM) {
        if let Some(full) = claim.condition("VolumeFull", "True") {
            let subject = claim.subject(CLAIM);
            let remedy = match full.reason.as_str() {
                "SizeReached" => {
                    format!("raise its size with `kubectl edit {}`", subject.arguments())
                }
                _ => format!(
                    "`euston volume move -n {} {}`",
                    subject.namespace, subject.name
                ),
            };
            out.push(subject.problem(Failure, "ClaimFull", &full.message, &remedy));
        }
    }
}

fn check_databases(facts: &Facts, out: &mut Vec<Problem>) {
    let damage = facts.servers.all.iter().flat_map(Server::damage);
    let lost: BTreeSet<_> = damage
        .filter(|one| one.is_lost)
        .map(|one| &one.subject)
        .collect();
    for subject in &lost {
        let remedy = match (subject.namespace.as_str(), &subject.name) {
            ("", _) => "recreate the Trigger that is stalled, or use `euston backup restore --data-dir DIR LOCATION`".to_owned(),
            (namespace, name) => format!("`euston db import --replace -n {namespace} {name} FILE`, or `euston db delete -n {namespace} {name}`"),
        };
        out.push(subject.problem(
            Failure,
            "DataDamaged",
            "some of the data is damaged on every server",
            &remedy,
        ));
    }
    // A server that is down may have an intact copy, but the data cannot be read until it is back.
    let members = Group::data_log(&facts.servers)
        .into_iter()
        .flat_map(|group| group.members);
    let serving = Vec::from_iter(
        members
            .filter(|one| one.replica.state == State::Current)
            .map(|one| one.server),
    );
    for subject in serving
        .iter()
        .take(1)
        .flat_map(|one| one.damage())
        .map(|one| &one.subject)
    {
        let has_damage =
            |server: &&Server| server.damage().iter().any(|one| one.subject == *subject);
        if !lost.contains(subject) && serving.iter().all(has_damage) {
            let remedy =
                "start or repair the other servers, which `euston status` shows an administrator";
            out.push(subject.problem(
                Failure,
                "DataDamaged",
                "some of the data is damaged on every server that runs",
                remedy,
            ));
        }
    }
    for database in facts.objects.of("Database") {
        if let Some(ready) = database.condition("Ready", "False")
            && let subject = database.subject("Database")
            && !lost.contains(&subject)
        {
            let remedy = match ready.reason.as_str() {
                "Full" => "free space, or raise the limit".to_owned(),
                _ => format!("`kubectl describe {}`", subject.arguments()),
            };
            out.push(subject.problem(Failure, "DatabaseNotReady", &ready.message, &remedy));
        }
    }
}

fn check_events(facts: &Facts, out: &mut Vec<Problem>) {
    let mut stored = HashMap::<_, u64>::new();
    for kind in ["Broker", "Trigger", "PingSource"] {
        for object in facts.objects.of(kind) {
            let subject = object.subject(kind);
            let describe = || format!("`kubectl describe {}`", subject.arguments());
            if let Some(ready) = object.condition("Ready", "False") {
                out.push(subject.problem(
                    Failure,
                    &format!("{kind}NotReady"),
                    &ready.message,
                    &describe(),
                ));
            }
            let Some(queue) = &object.status.queue else {
                continue;
            };
            let bytes = stored
                .entry((&object.metadata.namespace, &object.spec.broker))
                .or_default();
            *bytes = bytes.saturating_add(queue.bytes);
            let age = facts.elapsed(queue.oldest_time).unwrap_or_default();
            // Long jobs and the user's own limits age a backlog too.
            let is_paced = queue.queued == Some(0)
                && queue.last_error.is_none()
                && object.condition("Ready", "False").is_none();
            let late = if is_paced {
                STALLED_SECONDS
            } else {
                LATE_SECONDS
            };
            // A rollout pauses deliveries too.
            if queue.state == "Paused"
                && object
                    .metadata
                    .annotations
                    .contains_key(euston_knative::eventing::PAUSED)
            {
                let message = format!("it is paused, with a backlog of {}", queue.backlog);
                let remedy = format!(
                    "`euston event resume -n {} {}/{}`",
                    subject.namespace,
                    kind.to_lowercase(),
                    subject.name
                );
                out.push(subject.problem(Warning, "DeliveryPaused", &message, &remedy));
            } else if object
                .metadata
                .annotations
                .contains_key(euston_knative::eventing::HELD)
            {
                if queue.backlog > 0 && age > STALLED_SECONDS {
                    let message = format!(
                        "{} events wait for a release that subscribes to them",
                        queue.backlog
                    );
                    let remedy = format!(
                        "deploy that release, or discard them with `euston event purge {}`",
                        subject.arguments()
                    );
                    out.push(subject.problem(Warning, "DeliveryHeld", &message, &remedy));
                }
            } else if queue.backlog > 0 && age > late {
                let cause = queue.last_error.as_ref().map(|error| format!(": {error}"));
                let severity =
                    Severity::failure_if(cause.is_some() || (age > STALLED_SECONDS && !is_paced));
                let message = format!(
                    "its backlog of {} is {} old{}",
                    queue.backlog,
                    human_duration(age),
                    cause.unwrap_or_default()
                );
                let remedy = format!("repair or scale the subscriber, which {} names", describe());
                out.push(subject.problem(severity, "DeliveryStalled", &message, &remedy));
            }
            if queue.dead_letters > 0 {
                let remedy = match kind {
                    "Trigger" => format!(
                        "`euston event dead-letters replay -n {} {}`",
                        subject.namespace, subject.name
                    ),
                    _ => describe(),
                };
                let message = format!(
                    "{} of its events could not be delivered",
                    queue.dead_letters
                );
                out.push(subject.problem(Warning, "DeadLetters", &message, &remedy));
            }
        }
    }
    for broker in facts.objects.of("Broker") {
        let meta = &broker.metadata;
        let annotated = ObjectMeta {
            annotations: Some(meta.annotations.clone()),
            ..ObjectMeta::default()
        };
        let bytes = stored
            .get(&(&meta.namespace, &meta.name))
            .copied()
            .unwrap_or_default();
        let percent =
            bytes.saturating_mul(100) / BrokerSettings::read(&annotated).0.backlog_bytes_max.max(1);
        if percent >= 80 {
            let subject = broker.subject("Broker");
            let remedy = format!(
                "clear its backlogs and dead letters, or `kubectl annotate --overwrite {} euston.dev/max-backlog-size=SIZE`",
                subject.arguments()
            );
            out.push(subject.problem(
                Severity::failure_if(percent >= 95),
                "BrokerFull",
                &format!("it uses {percent} % of its storage limit"),
                &remedy,
            ));
        }
    }
}

fn check_waiting_events(facts: &Facts, out: &mut Vec<Problem>) {
    let mut reports = facts.servers.all.iter().filter_map(Server::local);
    let current = reports.find(|local| local.data_log.as_ref().is_some_and(|view| view.is_current));
    let brokers = facts.objects.of("Broker").iter();
    let brokers: HashSet<_> = brokers.map(|one| one.subject("Broker")).collect();
    for waiting in current.into_iter().flat_map(|local| &local.waiting_events) {
        let (cause, remedy) = match brokers.contains(&waiting.broker) {
            true if waiting.seconds < LATE_SECONDS.unsigned_abs() => continue,
            true => (
                "it does not accept them",
                "raise its euston.dev/max-backlog-size or the quota events.euston.dev/bytes, or clear its backlogs and dead letters",
            ),
            false => (
                "it does not exist",
                "create it, as with `[events]` in euston.toml; without a Trigger, it discards them",
            ),
        };
        let message = format!(
            "events of SQL transactions are waiting ({}), because {cause}",
            waiting.count
        );
        out.push(
            waiting
                .broker
                .problem(Failure, "EventsWaiting", &message, remedy),
        );
    }
}

fn check_ingresses(facts: &Facts, out: &mut Vec<Problem>) {
    let objects = &facts.objects;
    let reservations = Reservations::of(&objects.routing.classes);
    let services = objects
        .of("Service")
        .iter()
        .map(|one| (&*one.metadata.namespace, &*one.metadata.name));
    let services: HashSet<_> = services.collect();
    for ingress in &objects.ingresses {
        let subject = usage::subject_of(ingress);
        let namespace = subject.namespace.as_str();
        let edit = || format!("`kubectl edit {}`", subject.arguments());
        for host in rule_hosts(ingress)
            .into_iter()
            .filter(|host| !reservations.allows(host, namespace))
        {
            let message = format!("the host {host} is reserved for another namespace");
            let problem = subject.problem(
                Failure,
                "HostReserved",
                &message,
                &format!("choose another with {}", edit()),
            );
            out.push(Problem {
                host: Some(host.to_owned()),
                ..problem
            });
        }
        if let Some(name) =
            usage::services_of(ingress).find(|name| !services.contains(&(namespace, *name)))
        {
            out.push(subject.problem(
                Failure,
                "ServiceMissing",
                &format!("the Service {name} does not exist"),
                &format!("create it, or {}", edit()),
            ));
        }
        for name in secrets_of(ingress) {
            let (severity, what) = match objects
                .certificates
                .get(&Subject::new(namespace, "Secret", name))
            {
                None => (Failure, "does not exist".to_owned()),
                Some(Err(why)) => (Failure, (*why).to_owned()),
                Some(Ok(valid)) if facts.now < valid.not_before => {
                    (Failure, format!("is not valid before {}", valid.not_before))
                }
                Some(Ok(valid)) if facts.now >= valid.not_after => {
                    (Failure, format!("expired at {}", valid.not_after))
                }
                // The last tenth of its lifetime.
                Some(Ok(valid))
                    if facts.age(Some(valid.not_before))
                        > -9 * facts.age(Some(valid.not_after)) =>
                {
                    (Warning, format!("expires at {}", valid.not_after))
                }
                Some(Ok(_)) => continue,
            };
            let reason = if severity == Failure {
                "CertificateInvalid"
            } else {
                "CertificateExpiring"
            };
            let remedy = format!(
                "put a valid certificate and key into it; with ACME, `kubectl describe {}` shows the attempts",
                subject.arguments()
            );
            out.push(subject.problem(
                severity,
                reason,
                &format!("the TLS Secret {name} {what}"),
                &remedy,
            ));
        }
    }
}
