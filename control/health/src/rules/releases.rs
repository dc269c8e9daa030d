//! The releases of `euston deploy` that are not applied as a whole.

use std::collections::HashSet;

use euston_api::labels::POD_TEMPLATE_HASH;
use euston_api::release::{APPLICATION, COMMAND, RELEASE_COMMAND_LABEL};
use euston_gateway::annotations::restricts;
use euston_release::commands::{STARTED, Started};
use euston_release::{OUTDATED_CONFIG, STATUS, Status};

use super::Facts;
use super::applications::blockage;
use super::containers::crash;
use super::usage::Pods;
use crate::objects::Object;
use crate::report::Severity::{Failure, Warning};
use crate::report::{Problem, Subject};

pub(super) fn check(facts: &Facts, pods: &Pods<'_>, out: &mut Vec<Problem>) {
    check_protections(facts, out);
    for deployment in facts.objects.of("Deployment") {
        let subject = deployment.subject("Deployment");
        let own = pods.get(&subject).map_or(&[][..], |pods| pods);
        out.extend(failing_worker(facts, deployment, own));
        out.extend(abandoned_command(facts, deployment));
        if deployment
            .metadata
            .annotations
            .contains_key(OUTDATED_CONFIG)
        {
            let why = "its serving pods have the old content of a Secret or ConfigMap, until its latest release starts or fails";
            let remedy = format!("wait, or run `euston app rollback {}`", subject.arguments());
            out.push(subject.problem(Warning, "OutdatedConfig", why, &remedy));
        }
    }
}

/// A problem of the application, because its servers and this worker do not run one release.
fn failing_worker(facts: &Facts, worker: &Object, pods: &[&Object]) -> Option<Problem> {
    let metadata = &worker.metadata;
    let owner = worker
        .controller()
        .filter(|_| metadata.labels.contains_key(COMMAND))?;
    let application =
        (facts.objects.of("Deployment").iter()).find(|one| one.metadata.uid == owner.uid)?;
    let revision = |pod: &Object| pod.metadata.labels.get(POD_TEMPLATE_HASH).cloned();
    let is_mixed = pods
        .windows(2)
        .any(|pair| revision(pair[0]) != revision(pair[1]));
    // A worker that crashes is ready between its exits.
    let is_unavailable = is_mixed || worker.condition("Available", "False").is_some();
    let mut causes = pods.iter().filter(|_| is_unavailable);
    let cause = causes.find_map(|pod| crash(facts, pod).or(blockage(pod)))?;
    let previous = if is_mixed {
        ", and its previous release still runs"
    } else {
        ""
    };
    let (subject, name) = (application.subject("Deployment"), &metadata.name);
    let arguments = subject.arguments();
    Some(subject.problem(
        Failure,
        "WorkerFailing",
        &format!("its worker {name} fails{previous}; {cause}"),
        &format!(
            "`euston app logs {arguments}`; `euston app rollback {arguments}` undoes a release"
        ),
    ))
}

/// The client writes the release before it deletes the command's Job.
fn abandoned_command(facts: &Facts, deployment: &Object) -> Option<Problem> {
    let metadata = &deployment.metadata;
    let Started { args, undo } = serde_json::from_str(metadata.annotations.get(STARTED)?).ok()?;
    let is_running = facts.objects.of("Job").iter().any(|job| {
        let label = |key| job.metadata.labels.get(key).map(String::as_str);
        job.metadata.namespace == metadata.namespace
            && (label(APPLICATION), label(COMMAND))
                == (Some(&metadata.name), Some(RELEASE_COMMAND_LABEL))
            && job.condition("Failed", "True").is_none()
    });
    let why = format!(
        "the release command {:?} was started for a release that was not rolled out, so the running release may have that one's data",
        args.join(" ")
    );
    let undo = String::from_iter(
        undo.iter()
            .map(|command| format!("; `{command}` undoes its changes and all later ones")),
    );
    let subject = deployment.subject("Deployment");
    (!is_running).then(|| {
        subject.problem(
            Warning,
            "ReleaseIncomplete",
            &why,
            &format!("run `euston deploy` again{undo}"),
        )
    })
}

fn check_protections(facts: &Facts, out: &mut Vec<Problem>) {
    let ingresses = facts
        .objects
        .ingresses
        .iter()
        .chain(&facts.objects.routing.other_ingresses)
        .map(|one| &one.metadata);
    let restricted: HashSet<_> = ingresses
        .filter(|meta| {
            meta.annotations
                .iter()
                .flatten()
                .any(|(key, value)| restricts(key, value))
        })
        .filter_map(|meta| {
            Some(Subject::new(
                meta.namespace.as_ref()?,
                "Deployment",
                meta.name.as_ref()?,
            ))
        })
        .collect();
    for deployment in facts.objects.of("Deployment") {
        let status = deployment.metadata.annotations.get(STATUS);
        let Some(status) = status.and_then(|text| serde_json::from_str::<Status>(text).ok()) else {
            continue;
        };
        let subject = deployment.subject("Deployment");
        if let Some(why) = &status.problem {
            let remedy = format!(
                "remove the cause, or run `euston app rollback {}`",
                subject.arguments()
            );
            out.push(subject.problem(Failure, "ReleaseBlocked", why, &remedy));
        } else if status.is_settled()
            && status.declares_authentication()
            && !restricted.contains(&subject)
        {
            let why = "clients cannot reach it: its release requires authentication, and its Ingress has lost that or was deleted";
            out.push(subject.problem(
                Failure,
                "AuthenticationRemoved",
                why,
                "run `euston deploy` again",
            ));
        }
    }
}
