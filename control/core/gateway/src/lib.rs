//! The gateway's route model, and the translations into it. No I/O. Nodes serve the result, and admission and the controllers
//! report the problems of the same translation.
//!
//! - [`model`]: sockets, matches, filters and weighted backends. [`policy`]: what protects all rules of one object.
//! - [`pattern`]: regular expressions of bounded size. [`passwords`]: the users in a Secret.
//! - [`annotations`]: Euston's annotations on any route, and those of ingress-nginx on an Ingress.
//! - [`class`]: the settings of an IngressClass. [`ingress`]: the translation of an Ingress.
//! - [`api`]: the kinds of the Gateway API, and their translation. [`secrets`]: the Secrets that nodes may read.
//! - [`placement`]: the kinds on which a protection has an effect. [`budget`]: the patterns of a namespace.
//! - [`review`]: what a translation closes, and why. [`upgrade`]: what earlier nodes ignore.
//!
//! A translation never drops a protection. One that cannot be read closes the object's paths, one whose path cannot be matched
//! covers all that start like it, and one whose object is not served applies to the other rules of its namespace.
#![doc(hidden)]

pub mod annotations;
pub mod api;
pub mod budget;
pub mod class;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod ingress;
pub mod model;
pub mod passwords;
pub mod pattern;
pub mod placement;
pub mod policy;
pub mod review;
pub mod secrets;
pub mod upgrade;
