//! The schemas of Kubernetes' built-in types, and the decoding of requests with them. No I/O.
//!
//! ```text
//! schema    the fields of a type, and the merge keys of its lists
//! decode    from a body to a typed object: unknown, duplicate and mistyped fields by their paths
//! yaml      a body in YAML as JSON, and the other way
//! manifest  the documents of a file, as kubectl reads them
//! text      the encodings and line ends of text files
//! patch     JSON patch, merge patch, strategic merge patch
//! paging    continue tokens of lists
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
pub mod text;
pub mod yaml;
