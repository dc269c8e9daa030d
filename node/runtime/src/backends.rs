//! Builds a component's backends from its allowed capabilities.
//!
//! A backend exists only if a row of [`GRANTS`] builds it, so a new one is denied until it is assigned to a capability. The
//! interfaces of a missing backend still link, and their calls fail.

use crate::error::ConfigResult;
use async_trait::async_trait;
use euston_interfaces::policy::Capabilities;
use euston_sandbox::databases::Databases;
use euston_sandbox::llm::Llm;
use euston_sandbox::messaging::Messaging;
use euston_sandbox::sockets::{NoSockets, Sockets};
use euston_sandbox::{
    Blobstore, Body, KeyValue, Mount, OutboundError, OutboundHttp, OutboundOptions,
};
use http::{Request, Response};
use std::sync::Arc;

/// Everything through which a component reaches the network or stored data.
pub(crate) struct Backends {
    /// For requests that leave the container.
    pub(crate) http: Arc<dyn OutboundHttp>,
    pub(crate) llm: Option<Arc<dyn Llm>>,
    pub(crate) sockets: Arc<dyn Sockets>,
    pub(crate) key_value: Option<Arc<dyn KeyValue>>,
    pub(crate) databases: Option<Arc<Databases>>,
    pub(crate) mounts: Arc<[Mount]>,
    pub(crate) blobstore: Option<Arc<Blobstore>>,
    pub(crate) messaging: Option<Arc<dyn Messaging>>,
}

/// Creates the backends of one component. `None` is a backend that the component has no use for.
pub(crate) trait BackendFactory {
    fn http(&self) -> Arc<dyn OutboundHttp>;
    fn llm(&self) -> Option<Arc<dyn Llm>>;
    fn sockets(&self) -> Arc<dyn Sockets>;
    fn key_value(&self) -> ConfigResult<Option<Arc<dyn KeyValue>>>;
    fn databases(&self) -> ConfigResult<Option<Arc<Databases>>>;
    fn mounts(&self) -> Arc<[Mount]>;
    fn blobstore(&self) -> ConfigResult<Option<Arc<Blobstore>>>;
    /// A manifest has no field that allows it.
    fn messaging(&self) -> Option<Arc<dyn Messaging>> {
        None
    }
}

type Grant = fn(&mut Backends, &dyn BackendFactory) -> ConfigResult<()>;

/// The backends that each capability adds.
const GRANTS: &[(Capabilities, Grant)] = &[
    (Capabilities::OUTGOING_HTTP, |backends, factory| {
        backends.http = factory.http();
        backends.llm = factory.llm();
        Ok(())
    }),
    (Capabilities::SOCKETS, |backends, factory| {
        backends.sockets = factory.sockets();
        Ok(())
    }),
    (Capabilities::KEY_VALUE, |backends, factory| {
        backends.key_value = factory.key_value()?;
        Ok(())
    }),
    (Capabilities::DATABASES, |backends, factory| {
        backends.databases = factory.databases()?;
        Ok(())
    }),
    (Capabilities::FILES, |backends, factory| {
        backends.mounts = factory.mounts();
        backends.blobstore = factory.blobstore()?;
        Ok(())
    }),
    (Capabilities::EVENTS, |backends, factory| {
        backends.messaging = factory.messaging();
        Ok(())
    }),
];

impl Backends {
    /// Every call fails.
    pub(crate) fn denied() -> Self {
        Self {
            http: Arc::new(NoHttp),
            llm: None,
            sockets: Arc::new(NoSockets),
            key_value: None,
            databases: None,
            mounts: Arc::default(),
            blobstore: None,
            messaging: None,
        }
    }

    pub(crate) fn build(allowed: Capabilities, factory: &dyn BackendFactory) -> ConfigResult<Self> {
        let mut backends = Self::denied();
        for (capability, grant) in GRANTS {
            if allowed.contains(*capability) {
                grant(&mut backends, factory)?;
            }
        }
        Ok(backends)
    }
}

struct NoHttp;

#[async_trait]
impl OutboundHttp for NoHttp {
    async fn send(
        &self,
        _: Request<Body>,
        _: OutboundOptions,
    ) -> Result<Response<Body>, OutboundError> {
        let why = "the namespace's capability policy does not allow outgoing-http";
        Err(OutboundError::Denied(why.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    /// Records which backends are created.
    #[derive(Default)]
    struct Recorder(RefCell<Vec<&'static str>>);

    impl Recorder {
        fn create(&self, name: &'static str) -> Backends {
            self.0.borrow_mut().push(name);
            Backends::denied()
        }
    }

    impl BackendFactory for Recorder {
        fn http(&self) -> Arc<dyn OutboundHttp> {
            self.create("http").http
        }

        fn llm(&self) -> Option<Arc<dyn Llm>> {
            self.create("llm").llm
        }

        fn sockets(&self) -> Arc<dyn Sockets> {
            self.create("sockets").sockets
        }

        fn key_value(&self) -> ConfigResult<Option<Arc<dyn KeyValue>>> {
            Ok(self.create("key_value").key_value)
        }

        fn databases(&self) -> ConfigResult<Option<Arc<Databases>>> {
            Ok(self.create("databases").databases)
        }

        fn mounts(&self) -> Arc<[Mount]> {
            self.create("mounts").mounts
        }

        fn blobstore(&self) -> ConfigResult<Option<Arc<Blobstore>>> {
            Ok(self.create("blobstore").blobstore)
        }

        fn messaging(&self) -> Option<Arc<dyn Messaging>> {
            self.create("messaging").messaging
        }
    }

    #[test]
    fn only_the_backends_of_allowed_capabilities_are_created() {
        for (allowed, expected) in [
            (Capabilities::NONE, &[][..]),
            (Capabilities::OUTGOING_HTTP, &["http", "llm"]),
            (Capabilities::SOCKETS, &["sockets"]),
            (Capabilities::KEY_VALUE, &["key_value"]),
            (Capabilities::DATABASES, &["databases"]),
            (Capabilities::FILES, &["mounts", "blobstore"]),
            (Capabilities::EVENTS, &["messaging"]),
        ] {
            let recorder = Recorder::default();
            Backends::build(allowed, &recorder).unwrap();
            assert_eq!(*recorder.0.borrow(), expected, "{allowed:?}");
        }
    }

    #[test]
    fn every_capability_grants_a_backend() {
        let granted = GRANTS.iter().map(|(capability, _)| *capability);
        assert_eq!(
            granted.fold(Capabilities::NONE, |all, one| all | one),
            Capabilities::ALL
        );
    }
}
