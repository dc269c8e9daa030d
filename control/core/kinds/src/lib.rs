//! The built-in kinds: their defaults, validation and table columns. No I/O.
//!
//! There is one folder per API group, and [`common`] for code that groups share. Follows `pkg/apis/*/v1/defaults.go`,
//! `pkg/apis/*/validation`, `pkg/registry/*/strategy.go` and `pkg/printers/internalversion` of Kubernetes v1.37.
//!
//! To add a kind, implement [`Strategy`](euston_model::strategy::Strategy) in a file of its group and add a [`Kind`] to
//! that group's `kinds()`. A new group also needs a line in [`builtin`].

pub mod admissionregistration;
pub mod apiextensions;
pub mod apiregistration;
mod apps;
mod authentication;
mod authorization;
mod autoscaling;
mod batch;
mod certificates;
pub mod common;
mod coordination;
pub mod core;
pub mod data;
mod discovery;
mod events;
mod flowcontrol;
mod from_json;
mod keyvalue;
pub mod metrics;
pub mod networking;
mod node;
mod policy;
mod rbac;
mod resource;
pub mod scheduling;
pub mod storage;
mod storagemigration;
pub mod traffic;

#[cfg(test)]
mod testing;

use euston_model::kind::Kind;

pub use certificates::X509Validators;
pub use from_json::FromJson;

/// Every built-in kind, in the order in which discovery lists them.
pub fn builtin(x509: X509Validators) -> Vec<Kind> {
    let groups = [
        core::kinds(),
        coordination::kinds(),
        discovery::kinds(),
        apiextensions::kinds(),
        admissionregistration::kinds(),
        apiregistration::kinds(),
        apps::kinds(),
        autoscaling::kinds(),
        batch::kinds(),
        keyvalue::kinds(),
        certificates::kinds(x509),
        events::kinds(),
        flowcontrol::kinds(),
        metrics::kinds(),
        networking::kinds(),
        policy::kinds(),
        scheduling::kinds(),
        rbac::kinds(),
        resource::kinds(),
        authentication::kinds(),
        authorization::kinds(),
        node::kinds(),
        storage::kinds(),
        storagemigration::kinds(),
        traffic::kinds(),
        data::kinds(),
    ];
    groups.into_iter().flatten().collect()
}
