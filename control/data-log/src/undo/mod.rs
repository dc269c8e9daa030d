//! The undo log of a SQLite database: points, each followed by the bytes that were overwritten after it.
//!
//! A byte of a point's content is the first saved copy from that point on, or else still in the database's file. If it has moved
//! within its page before, the search continues at its new place.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `rewrite`, `overlay` | Makes segments smaller; collects a past content |
//! | `composition` | Joins the changes after a point into one |
//! | `thinning`, `difference`, `moves` | Which points stay; which bytes a commit saves; which of them have only moved |
//! | `format`, `scratch` | Reads and writes segments; working storage in bounded memory |

mod composition;
mod difference;
mod format;
mod moves;
mod overlay;
mod rewrite;
mod scratch;
#[cfg(test)]
mod tests;
mod thinning;

pub(crate) use difference::{Difference, Overwrite};
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use format::{Entry, read};
pub(crate) use format::{Format, Writer};
pub(crate) use overlay::{Overlay, find_point};
pub(crate) use rewrite::{Files, Job, Rewrite};
