//! Bounds the host memory that a guest can hold through `wasi:http`.
//!
//! wasmtime bounds the headers of one message and the send buffer of one body. Neither counts
//! against the container's memory limit, and a guest may have thousands of them, so this module
//! bounds their total per sandbox.

use http::HeaderMap;
use std::any::Any;
use wasmtime::component::ResourceTable;
use wasmtime_wasi_http::p2::types::{
    HostIncomingResponse, HostOutgoingRequest, HostOutgoingResponse,
};
use wasmtime_wasi_http::{FieldMap, p3};

/// Header bytes that one sandbox may hold: twice the limit of one message for each request of the
/// default concurrency.
const HEADER_BYTES_MAX: usize = 4 << 20;
/// Headers that may be added between two counts. Few requests have this many, so most sandboxes are
/// never counted.
const UNCOUNTED_MAX: usize = 64;
/// A header's overhead beyond its name and value.
const HEADER_BYTES: usize = 64;

/// Bodies that get a large buffer. A server sends one, and a command that makes thousands of
/// requests needs little for each.
const LARGE_BODIES: usize = 16;
const LARGE: Buffer = Buffer {
    writes: 31,
    bytes: 64 << 10,
};
const SMALL: Buffer = Buffer {
    writes: 1,
    bytes: 16 << 10,
};

/// The send buffer of one body. wasmtime counts writes, and buffers one more than configured. Many
/// guests write 4096 bytes at a time, and would pause after each write if few were allowed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Buffer {
    pub(crate) writes: usize,
    /// The maximum size of each write.
    pub(crate) bytes: usize,
}

/// One sandbox's usage.
#[derive(Debug, Default)]
pub(crate) struct HttpMemoryBudget {
    uncounted: usize,
    is_full: bool,
    bodies: usize,
}

impl HttpMemoryBudget {
    /// Counts one more header. True if the sandbox may have no more.
    pub(crate) fn one_more_header(&mut self) -> bool {
        self.uncounted += 1;
        self.is_full
    }

    /// Counts one more body.
    pub(crate) fn one_more_body(&mut self) {
        self.bodies += 1;
    }

    /// Call it when no body is open.
    pub(crate) fn reset_bodies(&mut self) {
        self.bodies = 0;
    }

    /// The buffer of the newest body.
    pub(crate) fn buffer(&self) -> Buffer {
        if self.bodies <= LARGE_BODIES {
            LARGE
        } else {
            SMALL
        }
    }

    /// Recounts the headers if enough were added, or if the limit was reached.
    pub(crate) fn count(&mut self, table: &mut ResourceTable) {
        if self.uncounted < UNCOUNTED_MAX && !self.is_full {
            return;
        }
        self.uncounted = 0;
        let mut left = HEADER_BYTES_MAX;
        let all = table.iter_mut().filter_map(|entry| headers(entry));
        self.is_full = all.flatten().any(|(name, value)| {
            let bytes = name.as_str().len() + value.len() + HEADER_BYTES;
            left = left.saturating_sub(bytes);
            left == 0
        });
    }
}

/// The headers of a resource in the guest's table.
fn headers(thing: &(dyn Any + Send)) -> Option<&HeaderMap> {
    let fields = thing.downcast_ref::<FieldMap>();
    let fields = fields
        .or_else(|| Some(&thing.downcast_ref::<HostOutgoingRequest>()?.headers))
        .or_else(|| Some(&thing.downcast_ref::<HostOutgoingResponse>()?.headers))
        .or_else(|| Some(&thing.downcast_ref::<HostIncomingResponse>()?.headers))
        .or_else(|| Some(&thing.downcast_ref::<p3::Request>()?.headers))
        .or_else(|| Some(&thing.downcast_ref::<p3::Response>()?.headers));
    fields.map(|fields| &**fields)
}
