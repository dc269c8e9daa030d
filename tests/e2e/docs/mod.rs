//! The manual agrees with the binary.

mod quick_start;

pub use euston_checks::markdown;
pub use euston_checks::repository::read;
