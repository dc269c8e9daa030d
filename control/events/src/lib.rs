//! The event dispatcher.
