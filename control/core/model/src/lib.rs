//! The API server's model of a kind. No I/O.
//!
//! A [`Strategy`](strategy::Strategy) holds the defaults, validation and table columns of one type. A
//! [`Kind`](kind::Kind) adds its names, verbs and subresources, and erases the type so that the API server's verbs are
//! compiled once for all kinds. The built-in strategies are in `euston-kinds`.

pub mod buckets;
pub mod cluster_status;
pub mod convert;
pub mod enum_values;
pub mod error;
pub mod kind;
pub mod managed_fields;
pub mod object;
pub mod options;
pub mod request_metrics;
pub mod review;
#[cfg(feature = "store")]
mod store_error;
pub mod strategy;
pub mod version;
