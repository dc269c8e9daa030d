//! Facts about Kubernetes' built-in types, and what is made of them where a request comes in. No I/O.
//!
//! ```text
//! schema    which fields a type has, what tells the items of its lists apart
//! decode    from a body to a typed object: unknown, duplicate and mistyped fields by their paths
//! yaml      a body in YAML as JSON, and the other way
//! manifest  the documents of a file, as kubectl reads them
//! patch     JSON patch, merge patch, strategic merge patch
//! paging    where a list goes on
//! ```

pub mod decode;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod locate;
pub mod manifest;
mod normalize;
pub mod paging;
pub mod patch;
mod scan;
pub mod schema;
pub mod yaml;
