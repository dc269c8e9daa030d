//! Integration tests: the API in this process, through the `kube` client.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

mod abuse;
mod access;
mod aggregated;
mod allowed_values;
mod apply;
mod bad_input;
mod blobs;
mod callee;
mod cluster_objects;
mod conversion;
mod custom_resources;
mod decoding;
mod deletion;
mod encryption;
mod every_kind;
mod eviction;
mod fairness;
mod garbage;
mod jobs;
mod list_and_watch;
mod list_rules;
mod methods;
mod no_effect;
mod operator;
mod ownership;
mod pod_patches;
mod pod_security;
mod policies;
mod protobuf;
mod quotas;
mod raw;
mod routes;
mod same_answers;
mod shared_code;
mod traces;
mod versions;
mod watch_rules;
mod webhooks;
mod workloads;
