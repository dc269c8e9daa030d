//! The API group `apps`.

mod controller_revision;
mod daemon_set;
mod deployment;
mod replica_set;
mod stateful_set;

use euston_model::kind::Kind;
use euston_model::kind::Subresource::{Scale, Status};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(
            controller_revision::ControllerRevisionStrategy,
            "controllerrevision",
            true,
        ),
        Kind::new(daemon_set::DaemonSetStrategy, "daemonset", true)
            .short(&["ds"])
            .in_all()
            .with(&[Status]),
        Kind::new(deployment::DeploymentStrategy, "deployment", true)
            .short(&["deploy"])
            .in_all()
            .with(&[Status, Scale]),
        Kind::new(replica_set::ReplicaSetStrategy, "replicaset", true)
            .short(&["rs"])
            .in_all()
            .with(&[Status, Scale]),
        Kind::new(stateful_set::StatefulSetStrategy, "statefulset", true)
            .short(&["sts"])
            .in_all()
            .with(&[Status, Scale]),
    ]
}
