//! The database clients against real servers and files.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

mod addresses;
mod common;
mod libsql;
mod needs_setup;
mod sqlite;
