//! The controls that keep teams apart.

mod at_rest;
mod audit;
mod least_privilege;
mod oidc;
mod pod_tls;
mod prune;
mod push_rights;
mod routes;
mod team;
mod users;
mod workload_policies;
