//! The record of log time, in microseconds. It equals Unix time until a clock has been wrong; see [`crate::clock`].

use std::collections::BTreeMap;

use prost::Message;

pub(crate) const CLOCK: &str = "clock";

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Clock {
    /// The log time of the latest tick.
    #[prost(uint64, tag = "1")]
    pub(crate) now: u64,
    /// The oldest first. The first has no length, and stands for the times that were stored before this record existed.
    #[prost(message, repeated, tag = "2")]
    pub(crate) periods: Vec<Period>,
    /// The [`Period::offset`] by each member's system clock.
    #[prost(btree_map = "fixed64, sint64", tag = "3")]
    pub(crate) votes: BTreeMap<u64, i64>,
    /// A server that has started waits for a tick.
    #[prost(bool, tag = "4")]
    pub(crate) is_requested: bool,
}

/// A span without an outage or a step of the calendar.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Period {
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    /// Log time minus calendar time. It is a whole number of seconds, so that every second of the calendar has a point.
    #[prost(sint64, tag = "2")]
    pub(crate) offset: i64,
    /// The log time before `from` that no server has measured.
    #[prost(uint64, tag = "3")]
    pub(crate) gap: u64,
}
