//! Whether a machine may be stopped now. Only what is known to be intact counts, so a missing fact never leads to a yes.

use std::collections::{BTreeSet, HashSet};

use euston_api::volumes::local_path_node;

use super::Facts;
use super::groups::{Group, Member};
use super::usage::Pods;
use crate::facts::{Node, Server};
use crate::objects::CLAIM;
use crate::report::Severity::{Failure, Warning};
use crate::report::{Problem, State, Subject, Verdict};

pub(super) fn verdict(facts: &Facts, pods: &Pods<'_>, name: &str) -> Verdict {
    let (store, mut reasons) = (Group::store(&facts.servers), Vec::new());
    let server = facts.servers.all.iter().find(|one| one.name == name);
    let node = facts.nodes.iter().find(|one| one.name() == name);
    let mut refuse = |reason, message: &str, remedy: &str| {
        reasons.push(Subject::cluster().problem(Failure, reason, message, remedy))
    };
    let wait = format!(
        "`euston status` shows the cause, and `euston status --can-stop {name} --wait` waits"
    );
    if !store
        .members
        .first()
        .and_then(|own| own.view)
        .is_some_and(|view| view.is_current)
    {
        refuse(
            "Unconfirmed",
            "the server that responded is behind or has no quorum, so its facts may be old",
            &wait,
        );
    } else if server.is_none() && node.is_none() {
        refuse(
            "NotFound",
            &format!("no server or node is named {name:?}"),
            "`euston member list` and `kubectl get nodes` show the names",
        );
    }
    if let Some(server) = server {
        let data_log = Group::data_log(&facts.servers);
        for (reason, what, group) in [
            ("StoreQuorum", "store", Some(&store)),
            ("DataLogQuorum", "data log", data_log.as_ref()),
        ] {
            if let Some(why) = group.and_then(|group| lost_quorum(group, &store, server)) {
                let remedy = match store.members.len() {
                    ..3 => {
                        "add servers with `euston server --join URL --token TOKEN`, or accept the outage"
                    }
                    _ => &wait,
                };
                refuse(
                    reason,
                    &format!("the {what} would have no quorum: {why}"),
                    remedy,
                );
            }
        }
        let others = |group| Vec::from_iter(remaining(group, server).map(|member| member.server));
        // A server that is down serves no copy now.
        if store
            .members
            .iter()
            .any(|one| one.server.id == server.id && one.replica.state != State::Down)
            && store.members.len() > 1
        {
            if !have_images(&others(&store), server) {
                refuse(
                    "LastImageCopy",
                    "the other servers are not known to have all images",
                    &wait,
                );
            }
            for subject in data_log.iter().flat_map(|group| endangered(&others(group))) {
                refuse(
                    "LastIntactCopy",
                    &format!("no other server is known to have an intact copy of {subject}"),
                    &wait,
                );
            }
        }
    }
    if node.is_some() {
        check_node(facts, pods, name, &mut reasons);
    }
    reasons.sort_by(|a, b| (a.severity, &a.subject).cmp(&(b.severity, &b.subject)));
    Verdict {
        name: name.to_owned(),
        allowed: !reasons.iter().any(Problem::is_failure),
        reasons,
    }
}

fn remaining<'a>(
    group: &'a Group<'a>,
    stopped: &'a Server,
) -> impl Iterator<Item = &'a Member<'a>> {
    let others = group
        .members
        .iter()
        .filter(|one| one.server.id != stopped.id);
    others.filter(|one| one.is_voter && one.replica.state == State::Current)
}

fn lost_quorum(group: &Group<'_>, store: &Group<'_>, stopped: &Server) -> Option<String> {
    // Such a member soon accepts no entries. The store notices a full disk only when its own log must grow.
    let is_full = |member: &Member<'_>| {
        member.is_full
            || store
                .members
                .iter()
                .any(|one| one.server.id == member.server.id && one.is_full)
    };
    let left = Vec::from_iter(remaining(group, stopped).filter(|one| !is_full(one)));
    let sees = |from: &Member<'_>, to: &Member<'_>| {
        from.view.is_none_or(|view| {
            view.member(to.server.id)
                .is_some_and(|one| one.is_reachable)
        })
    };
    let could_lead = |leader: &&Member<'_>| {
        left.iter()
            .filter(|one| sees(leader, one) && sees(one, leader))
            .count()
            >= group.majority()
    };
    if left.iter().any(could_lead) {
        return None;
    }
    if left.len() >= group.majority() {
        return Some("the other servers do not reach each other".to_owned());
    }
    let mut why = format!(
        "it needs {} of its voters, and would have {}",
        group.majority(),
        left.len()
    );
    for other in group
        .members
        .iter()
        .filter(|one| one.server.id != stopped.id)
    {
        match other.replica.state {
            State::Current if is_full(other) => {
                why += &format!("; {} has a full disk", other.server.name)
            }
            State::Current => {}
            state => why += &format!("; {} is {state}", other.server.name),
        }
    }
    Some(why)
}

/// Whether `others` together have every blob that `stopped` may have.
fn have_images(others: &[&Server], stopped: &Server) -> bool {
    let known = others.iter().filter_map(|one| one.images());
    let mut known = known.filter(|images| images.missing == images.digests.len());
    known.next().is_some_and(|first| {
        first.digests.iter().all(|digest| {
            known.clone().any(|images| !images.lacks(digest))
                || stopped.images().is_some_and(|own| own.lacks(digest))
        })
    })
}

/// Data that can still be repaired, and that none of `others` is known to have intact.
fn endangered<'a>(others: &[&'a Server]) -> BTreeSet<&'a Subject> {
    let damage = others
        .iter()
        .flat_map(|one| one.damage())
        .filter(|one| !one.is_lost);
    let is_intact = |server: &Server, subject| {
        server.local().is_some() && server.damage().iter().all(|one| &one.subject != subject)
    };
    let subjects = damage.map(|one| &one.subject);
    subjects
        .filter(|subject| !others.iter().any(|one| is_intact(one, *subject)))
        .collect()
}

fn check_node(facts: &Facts, pods: &Pods<'_>, name: &str, out: &mut Vec<Problem>) {
    let serving: HashSet<_> = facts
        .nodes
        .iter()
        .filter(|one| one.is_serving())
        .map(Node::name)
        .collect();
    let mut claims = HashSet::new();
    for volume in facts
        .objects
        .volumes
        .iter()
        .filter(|one| local_path_node(one) == Some(name))
    {
        let is_bound = volume
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref())
            == Some("Bound");
        if let Some(claim) = volume
            .spec
            .as_ref()
            .and_then(|spec| spec.claim_ref.as_ref())
            .filter(|_| is_bound)
        {
            let [namespace, claim] =
                [&claim.namespace, &claim.name].map(|text| text.as_deref().unwrap_or_default());
            let message =
                format!("its files are only on {name}, so its pods wait until that is back");
            out.push(Subject::new(namespace, CLAIM, claim).problem(
                Warning,
                "LocalClaim",
                &message,
                &format!("`euston volume move -n {namespace} {claim}`"),
            ));
            claims.insert((namespace, claim));
        }
    }
    // A DaemonSet serves its own node, and a Job continues after a restart.
    for (workload, pods) in pods
        .iter()
        .filter(|(one, _)| !matches!(one.kind.as_str(), "DaemonSet" | "Job"))
    {
        let (here, elsewhere): (Vec<_>, Vec<_>) = pods
            .iter()
            .copied()
            .filter(|pod| pod.is_ready())
            .partition(|pod| pod.spec.node_name == name);
        if here.is_empty()
            || elsewhere
                .iter()
                .any(|pod| serving.contains(pod.spec.node_name.as_str()))
        {
            continue;
        }
        let (namespace, drain) = (
            workload.namespace.as_str(),
            format!("kubectl drain {name} --ignore-daemonsets"),
        );
        let remedy = match here
            .iter()
            .flat_map(|pod| pod.claims())
            .find(|claim| claims.contains(&(namespace, *claim)))
        {
            Some(claim) => format!(
                "`euston volume move -n {namespace} {claim}`, or accept its outage with `{drain}`"
            ),
            None if workload.kind == "Pod" => format!("`{drain} --force` deletes it"),
            None => format!("add a replica on another node, or `{drain}`"),
        };
        out.push(workload.problem(
            Failure,
            "SoleReplica",
            &format!("its only ready pods are on {name}"),
            &remedy,
        ));
    }
}
