//! The node's own process: its confinement, its crashes and its replacement. The machines run as a user without root.

mod confinement;
mod crash;
mod hardened;
mod reload;
mod statements;

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};

use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::harness::installation::{Installation, ended, node_process, on, programs, slow_probe};
use crate::web;
