//! Faults that only root can inject.

mod disk;
mod partition;
