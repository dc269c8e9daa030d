//! What of the node's own memory a guest can fill through `wasi:http`.
//!
//! wasmtime bounds the headers of one message and what waits to be sent of one body. Both are kept by the host, beside the
//! memory that counts against the container's limit, and a guest may have thousands of them: so all of a sandbox together are
//! bounded here.

use http::HeaderMap;
use std::any::Any;
use wasmtime::component::ResourceTable;
use wasmtime_wasi_http::p2::types::{
    HostIncomingResponse, HostOutgoingRequest, HostOutgoingResponse,
};
use wasmtime_wasi_http::{FieldMap, p3};

/// Bytes of headers that one sandbox may have at a time: the most that there may be in one message, for each request that it
/// works on at once by default, and as much again.
const HEADER_BYTES_MAX: usize = 4 << 20;
/// Headers that may come before all are counted again: few requests have as many, and so most sandboxes never are.
const UNCOUNTED_MAX: usize = 64;
/// What a header takes beside its letters.
const HEADER_BYTES: usize = 64;

/// Bodies that are sent with large buffers: servers send one, and a command that makes thousands of requests does not need much
/// for each.
const LARGE_BODIES: usize = 16;
const LARGE: Buffer = Buffer {
    writes: 31,
    bytes: 64 << 10,
};
const SMALL: Buffer = Buffer {
    writes: 1,
    bytes: 16 << 10,
};

/// What may wait to be sent of one body. wasmtime counts writes, and keeps one more than it is told. Many guests write 4096
/// bytes at a time: with room for few writes they would pause after each.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Buffer {
    pub(crate) writes: usize,
    /// Of each write, at most.
    pub(crate) bytes: usize,
}

/// What one sandbox has.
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

    /// Looks at what there is, if that may have changed by much.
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

/// The headers of a thing that a guest has a handle to.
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
