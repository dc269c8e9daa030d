//! The backends behind a container's host interfaces.

use super::blobstore::Blobstore;
use super::databases::Databases;
use super::keyvalue::KeyValue;
use super::llm::Llm;
use super::messaging::Messaging;
use super::sockets::Sockets;
use super::unix::locks::ImageLocks;
use crate::spec::{ContainerSpec, OutboundHttp, Output, Settings};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Optional additions to a [`ContainerSpec`]. Fill in the rest with `..Default::default()`: fields are added with new interfaces.
#[derive(Clone, Default)]
pub struct Extensions {
    /// Spin variables.
    pub variables: BTreeMap<String, String>,
    /// The storage behind `wasi:blobstore`. Calls fail without it.
    pub blobstore: Option<Arc<Blobstore>>,
    /// SQLite and outbound databases. Access is denied without it.
    pub databases: Option<Arc<Databases>>,
    /// Language models. Calls fail without it.
    pub llm: Option<Arc<dyn Llm>>,
    /// Sends the messages of `wasmcloud:messaging`. Access is denied without it.
    pub messaging: Option<Arc<dyn Messaging>>,
    /// Makes an HTTP container of a command, which runs for each request.
    pub gateway: Option<Arc<dyn crate::Gateway>>,
    /// The client configuration for `wasi:tls`.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// A memory limit for each sandbox, in addition to the container's.
    pub instance_memory_bytes: Option<u64>,
    /// Applies [`Reuse::requests`](crate::Reuse::requests) to a WASI 0.2 handler, which otherwise gets a new sandbox for each request.
    pub reuse_p2: bool,
    /// Responses of unknown length, such as event streams, that may be open in addition to
    /// [`max_concurrent_requests`](ContainerSpec::max_concurrent_requests).
    pub streams_max: usize,
    /// Recorded with [`euston_platform::activity`] while a guest runs. That of the first component applies.
    pub activity_tag: u64,
}

/// Shared by all sandboxes of a container.
#[derive(Clone)]
pub(crate) struct HostServices {
    pub(crate) output: Arc<dyn Output>,
    pub(crate) network: Arc<dyn OutboundHttp>,
    /// The default timeouts of outgoing requests are at least this long.
    pub(crate) request_timeout: Duration,
    pub(crate) sockets: Arc<dyn Sockets>,
    pub(crate) settings: Arc<dyn Settings>,
    pub(crate) key_value: Option<Arc<dyn KeyValue>>,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) blobstore: Option<Arc<Blobstore>>,
    pub(crate) databases: Option<Arc<Databases>>,
    pub(crate) llm: Option<Arc<dyn Llm>>,
    pub(crate) messaging: Option<Arc<dyn Messaging>>,
    pub(crate) tls: Option<Arc<rustls::ClientConfig>>,
    /// The IDs of the user and the group.
    pub(crate) user: (u32, u32),
    pub(crate) image_locks: Arc<ImageLocks>,
    /// Whether the log has reported a call of an unsupported interface.
    pub(crate) reported_unsupported: Arc<AtomicBool>,
}

impl HostServices {
    pub(crate) fn new(spec: &ContainerSpec, extensions: Extensions) -> Self {
        Self {
            output: Arc::clone(&spec.output),
            network: Arc::clone(&spec.network),
            request_timeout: spec.request_timeout,
            sockets: Arc::clone(&spec.sockets),
            settings: Arc::clone(&spec.settings),
            key_value: spec.key_value.clone(),
            variables: extensions.variables,
            blobstore: extensions.blobstore,
            databases: extensions.databases,
            llm: extensions.llm,
            messaging: extensions.messaging,
            tls: extensions.tls,
            user: spec
                .mounts
                .iter()
                .find_map(|mount| mount.host.owner)
                .unwrap_or_default(),
            image_locks: Arc::default(),
            reported_unsupported: Arc::default(),
        }
    }

    pub(crate) fn with_output(&self, output: Arc<dyn Output>) -> Arc<Self> {
        Arc::new(Self {
            output,
            ..self.clone()
        })
    }
}
