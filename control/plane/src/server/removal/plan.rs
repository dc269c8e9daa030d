//! Decides whether a server may be removed. No I/O.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PersistentVolume;
use serde::{Deserialize, Serialize};

/// Why a server cannot be removed now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// It is expected to pass.
    Wait(String),
    /// The operator must act.
    Refuse(String),
}

/// A server's part in one Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seat {
    pub(super) votes: bool,
    pub(super) is_reachable: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) is_local: bool,
    /// Of its API; `None` if it has never run.
    pub(super) url: Option<String>,
    pub(super) store: Seat,
    /// The same as `store` in a cluster without a data log.
    pub(super) data: Seat,
}

/// The servers that must have all data before `leaving` is removed: the other working voters of both groups.
pub(super) fn remaining(servers: &[Server], leaving: &Server) -> Result<Vec<Server>, Obstacle> {
    let others = || servers.iter().filter(|server| server.id != leaving.id);
    if others().next().is_none() {
        let why = "it is the last server, and holds the only copy of the cluster's data";
        return Err(Obstacle::Refuse(why.to_owned()));
    }
    check_group(servers, leaving, "the store", |server| server.store)?;
    check_group(servers, leaving, "the data log", |server| server.data)?;
    let works = |seat: Seat| seat.votes && seat.is_reachable;
    let remaining = others().filter(|server| works(server.store) && works(server.data));
    let remaining: Vec<Server> = remaining.cloned().collect();
    if remaining.is_empty() {
        let why = "no other server votes in both the store and the data log";
        return Err(Obstacle::Wait(why.to_owned()));
    }
    Ok(remaining)
}

fn check_group(
    servers: &[Server],
    leaving: &Server,
    group: &str,
    seat: fn(&Server) -> Seat,
) -> Result<(), Obstacle> {
    let others = |votes, is_reachable| -> Vec<&str> {
        let others = servers.iter().filter(|server| server.id != leaving.id);
        let found = others.filter(|server| {
            seat(server)
                == Seat {
                    votes,
                    is_reachable,
                }
        });
        found.map(|server| server.name.as_str()).collect()
    };
    let (up, mut down, joining) = (others(true, true), others(true, false), others(false, true));
    let own = seat(leaving);
    let counts = own.votes && own.is_reachable;
    if own.votes && !own.is_reachable {
        down.push(&leaving.name);
    }
    if up.len() + usize::from(counts) <= down.len() {
        return Err(Obstacle::Refuse(format!(
            "{group} has no quorum without {}; see `euston status`, and if they are lost, `euston snapshot force-new`",
            down.join(", ")
        )));
    }
    // Waiting gains nothing if the server does not count towards the quorum.
    if !counts {
        return Ok(());
    }
    if up.len() + joining.len() <= down.len() {
        down.extend(others(false, false));
        return Err(Obstacle::Refuse(format!(
            "this would leave {group} too few healthy voters for a quorum: first start, repair or remove {}",
            down.join(", ")
        )));
    }
    match joining.first() {
        Some(name) => Err(Obstacle::Wait(format!(
            "{name} is still joining, and has no vote in {group} yet"
        ))),
        None => Ok(()),
    }
}

/// Data that one server could not repair.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Damage {
    pub(super) subject: String,
    /// Every server has responded, and none has an intact copy.
    pub(super) is_lost: bool,
}

/// What is intact in none of the servers' reports, but may be intact elsewhere.
pub(super) fn endangered<'a>(reports: &[&'a [Damage]]) -> BTreeSet<&'a str> {
    let is_everywhere = |subject: &&str| {
        let has = |report: &&[Damage]| report.iter().any(|one| one.subject == *subject);
        reports.iter().all(has)
    };
    let open = reports.iter().copied().flatten().filter(|one| !one.is_lost);
    open.map(|one| one.subject.as_str())
        .filter(is_everywhere)
        .collect()
}

/// Names the claims and the retained volumes whose files are on `node`.
pub(super) fn volumes_on(volumes: &[PersistentVolume], node: &str) -> Vec<String> {
    let describe = |volume: &PersistentVolume| {
        let spec = volume.spec.as_ref()?;
        let phase = volume
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        match &spec.claim_ref {
            Some(claim) if phase != Some("Released") => Some(format!(
                "the claim {}/{}",
                claim.namespace.as_ref()?,
                claim.name.as_ref()?
            )),
            Some(_) if spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete") => None,
            _ => Some(format!("the volume {}", volume.metadata.name.as_ref()?)),
        }
    };
    let is_here =
        |volume: &&PersistentVolume| euston_api::volumes::local_path_node(volume) == Some(node);
    volumes
        .iter()
        .filter(is_here)
        .filter_map(describe)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Removes the first server. A letter is a voter or a learner, in upper case if it is reachable.
    fn decide(store: &str, data: &str) -> String {
        let seat = |letter: char| Seat {
            votes: letter.eq_ignore_ascii_case(&'v'),
            is_reachable: letter.is_uppercase(),
        };
        let server = |(id, (store, data))| Server {
            id,
            name: format!("s{id}"),
            is_local: false,
            url: None,
            store: seat(store),
            data: seat(data),
        };
        let servers: Vec<Server> = (1..)
            .zip(store.chars().zip(data.chars()))
            .map(server)
            .collect();
        let ids = |servers: Vec<Server>| Vec::from_iter(servers.iter().map(|server| server.id));
        format!("{:?}", remaining(&servers, &servers[0]).map(ids))
    }

    #[test]
    fn a_removal_keeps_the_quorum_of_both_groups() {
        for (store, data, expect) in [
            ("VV", "VV", "Ok([2])"),
            ("VVV", "VVV", "Ok([2, 3])"),
            ("vVVL", "vVVL", "Ok([2, 3])"),
            ("vvVVV", "vvVVV", "Ok([3, 4, 5])"),
            ("lV", "lV", "Ok([2])"),
            ("VVVV", "VvVV", "Ok([3, 4])"),
            // An earlier attempt has removed only its member of the data log.
            ("VV", "LV", "Ok([2])"),
            ("V", "V", "Refuse(\"it is the last server"),
            ("Vl", "Vl", "Refuse(\"this would leave the store too few"),
            ("VVv", "VVv", "remove s3"),
            (
                "VVV",
                "VVv",
                "Refuse(\"this would leave the data log too few",
            ),
            ("vV", "vV", "Refuse(\"the store has no quorum without s1"),
            (
                "vVV",
                "vVv",
                "Refuse(\"the data log has no quorum without s3, s1",
            ),
            ("VL", "VL", "Wait(\"s2 is still joining"),
            ("VVV", "VVL", "Wait(\"s3 is still joining"),
        ] {
            let found = decide(store, data);
            assert!(found.contains(expect), "{store} {data}: {found}");
        }
    }

    #[test]
    fn only_data_that_the_removal_could_lose_is_endangered() {
        let damage = |subject: &str, is_lost| Damage {
            subject: subject.to_owned(),
            is_lost,
        };
        let one = [
            damage("both", false),
            damage("lost", true),
            damage("one", false),
        ];
        assert_eq!(endangered(&[&one, &one[..2]]), BTreeSet::from(["both"]));
        assert!(endangered(&[&one, &[]]).is_empty());
    }
}
