//! What the CLI and the nodes agree on about a static site. No I/O.
//!
//! - [`Redirects`] and [`Headers`]: the files `_redirects` and `_headers`, with their `pattern`s and `template`s.
//! - [`names`]: the paths of files in URLs and in the image.
//! - [`assets`]: the files that an open tab may request after the next deployment.
#![doc(hidden)]

pub mod assets;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod headers;
mod lines;
pub mod names;
mod pattern;
mod redirects;
mod template;
#[cfg(test)]
mod tests;

pub use headers::Headers;
pub use lines::{FILE_BYTES_MAX, Problem, Reason};
pub use pattern::{URL_BYTES_MAX, Url};
pub use redirects::{Action, Redirects};
pub use template::TooLarge;
