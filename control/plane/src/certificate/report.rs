//! What machines report of their certificates, and the next step of a CA rotation. Pure.

use std::collections::BTreeMap;

use euston_tls::{Certificate, Phase};
use serde::{Deserialize, Serialize};

/// [`ClusterReport`]; a `POST` to `rotate` below it renews every certificate, and one to `ca/GOAL` returns [`Progress`].
pub const PATH: &str = "/euston/v1/certificates";
/// [`Report`], on servers and nodes; also for a `POST` to `sync` or `rotate` below it.
pub(crate) const LOCAL_PATH: &str = "/euston/v1/certificates/local";

/// The certificates that one process uses, in PEM.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub certificates: BTreeMap<String, String>,
    pub trust: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    Server,
    Node,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    Reported(Report),
    /// It runs a version that cannot reload certificates.
    Outdated,
    Unreachable(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    pub name: String,
    pub role: Role,
    pub state: State,
}

/// All servers, then all nodes.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterReport {
    /// The phase of the CA rotation in progress.
    pub rotation: Option<String>,
    pub machines: Vec<Machine>,
    /// Why the nodes are missing from `machines`.
    pub nodes_error: Option<String>,
}

/// The two commands of a CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Goal {
    Start,
    Finish,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Progress {
    /// Whether the goal is reached. If not, the request is to be repeated.
    pub complete: bool,
    pub phase: String,
    /// The new CA's fingerprint.
    pub ca: String,
    pub waiting_for: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Enter(Phase),
    Wait,
    Complete,
    Refuse(String),
}

impl Machine {
    pub fn label(&self) -> String {
        match self.role {
            Role::Server => format!("server {}", self.name),
            Role::Node => format!("node {}", self.name),
        }
    }

    /// Why it has no report, with advice.
    pub fn problem(&self) -> Option<String> {
        let (label, name) = (self.label(), &self.name);
        match (&self.state, self.role) {
            (State::Reported(_), _) => None,
            (State::Outdated, _) => Some(format!(
                "{label} runs a version that cannot reload certificates; upgrade it"
            )),
            (State::Unreachable(why), Role::Server) => Some(format!(
                "{label} is unreachable ({why}); start it, or run `euston member remove {name}`"
            )),
            (State::Unreachable(why), Role::Node) => {
                Some(format!("{label} is unreachable ({why})"))
            }
        }
    }
}

/// Whether a process has entered `phase` of the rotation to `new`.
fn has_entered(report: &Report, phase: Phase, new: &Certificate) -> bool {
    let bundle = Certificate::parse_all(&report.trust).unwrap_or_default();
    let is_new = |pem: &String| Certificate::parse(pem).is_ok_and(|own| own.is_issued_by(new));
    bundle.contains(new)
        && match phase {
            Phase::Trust => true,
            Phase::Clients => report.certificates.get("admin").is_none_or(is_new),
            Phase::Servers => report.certificates.values().all(is_new),
            Phase::Done => bundle.len() == 1,
        }
}

/// The machines that hold up a rotation, each with the reason. `force` skips unreachable nodes.
pub(super) fn blockers(
    machines: &[Machine],
    rotation: Option<(Phase, &Certificate)>,
    force: bool,
) -> Vec<String> {
    let blocker = |machine: &Machine| match (&machine.state, rotation) {
        (State::Reported(report), Some((phase, new))) if !has_entered(report, phase, new) => {
            Some(format!(
                "{} has not entered the phase {}",
                machine.label(),
                phase.as_str()
            ))
        }
        (State::Unreachable(_), _) if machine.role == Role::Node => {
            let problem = machine.problem().filter(|_| !force)?;
            Some(format!(
                "{problem}; start it, delete the Node, or add --force"
            ))
        }
        _ => machine.problem(),
    };
    machines.iter().filter_map(blocker).collect()
}

/// Decides the next step. `keeps_access`: the caller's certificate is still accepted after the rotation.
pub(super) fn next_step(
    phase: Option<Phase>,
    goal: Goal,
    blockers: &[String],
    keeps_access: bool,
) -> Step {
    let refuse = |why: &str| Step::Refuse(why.to_owned());
    match (goal, phase) {
        (Goal::Start, None) if blockers.is_empty() => Step::Enter(Phase::Trust),
        (Goal::Start, None) => Step::Refuse(blockers.join("; ")),
        (Goal::Start, Some(Phase::Servers | Phase::Done)) => {
            refuse("the previous rotation is incomplete; run `euston certificate rotate-ca finish`")
        }
        (Goal::Finish, None | Some(Phase::Trust)) => {
            refuse("run `euston certificate rotate-ca start` to completion first")
        }
        (Goal::Finish, Some(Phase::Clients)) if !keeps_access => refuse(
            "this kubeconfig has a certificate of the old CA and would stop working; copy the kubeconfig from a \
             server's data directory again, or add --force",
        ),
        _ if !blockers.is_empty() => Step::Wait,
        (Goal::Start, Some(Phase::Trust)) => Step::Enter(Phase::Clients),
        (Goal::Finish, Some(Phase::Clients)) => Step::Enter(Phase::Servers),
        (Goal::Finish, Some(Phase::Servers)) => Step::Enter(Phase::Done),
        (Goal::Start, Some(Phase::Clients)) | (Goal::Finish, Some(Phase::Done)) => Step::Complete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_phase_is_entered_while_a_machine_lags() {
        let lagging = ["node w1".to_owned()];
        for goal in [Goal::Start, Goal::Finish] {
            for phase in Phase::ALL.map(Some).into_iter().chain([None]) {
                let step = next_step(phase, goal, &lagging, true);
                assert!(
                    matches!(step, Step::Wait | Step::Refuse(_)),
                    "{goal:?} {phase:?}"
                );
            }
        }
    }

    #[test]
    fn force_skips_unreachable_nodes_and_nothing_else() {
        let down = || State::Unreachable("refused".to_owned());
        for (role, state, force, expect) in [
            (Role::Node, down(), false, Some("add --force")),
            (Role::Node, down(), true, None),
            (Role::Node, State::Outdated, true, Some("upgrade it")),
            (Role::Server, State::Outdated, true, Some("upgrade it")),
            (Role::Server, down(), true, Some("euston member remove m")),
        ] {
            let name = "m".to_owned();
            let found = blockers(&[Machine { name, role, state }], None, force);
            assert_eq!(found.len(), usize::from(expect.is_some()), "{found:?}");
            assert!(
                found.concat().contains(expect.unwrap_or_default()),
                "{found:?}"
            );
        }
    }
}
