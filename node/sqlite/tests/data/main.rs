//! Nodes in one process, against the real data log.

#![allow(clippy::unwrap_used)] // a failed unwrap is a failed test

mod cluster;
mod events;
mod failures;
mod growth;
mod readers;
mod scripts;
mod sessions;
mod shares;
mod storage;
