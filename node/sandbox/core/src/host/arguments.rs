//! Charges a guest for the host's copy of a call's argument, while the call waits. Database clients do this themselves.

use crate::limits::{Limits, OutOfMemory, Reservation};
use std::any::Any;

/// Smaller arguments are bounded by the number of calls, and cost no update of the shared accounts.
const FREE_BYTES: usize = 4 << 10;

/// To be kept until the host has dropped its copy. The error ends the guest.
pub(super) fn charge(limits: &Limits, bytes: usize) -> Result<Option<Reservation>, OutOfMemory> {
    (bytes > FREE_BYTES)
        .then(|| limits.reserve(bytes as u64))
        .transpose()
}

/// The length of a path or a buffer, and 0 for the other arguments of a file operation.
pub(super) fn length(argument: &dyn Any) -> usize {
    let path = argument.downcast_ref().map(String::len);
    path.or(argument.downcast_ref().map(Vec::<u8>::len))
        .unwrap_or(0)
}

pub(super) fn size_of_names(names: &[String]) -> usize {
    size_of_val(names) + names.iter().map(String::len).sum::<usize>()
}
