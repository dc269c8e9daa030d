//! The expiry and the last failure of each certificate, in the Prometheus text format.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use euston_client::ObjectKey;
use parking_lot::Mutex;
use prometheus::{GaugeVec, Opts, Registry, TextEncoder};

#[derive(Clone, Copy, Default)]
pub(crate) struct Status {
    pub(crate) expires: Option<SystemTime>,
    pub(crate) failed_at: Option<SystemTime>,
}

pub(crate) type Statuses = Mutex<HashMap<ObjectKey, Status>>;

/// Weak, so that the series end when the server loses leadership.
static EXPORTED: Mutex<Weak<Statuses>> = Mutex::new(Weak::new());

/// An empty table that [`metrics`] exports until it is dropped.
pub(crate) fn export() -> Arc<Statuses> {
    let statuses = Arc::default();
    *EXPORTED.lock() = Arc::downgrade(&statuses);
    statuses
}

/// The series of every Secret for which an Ingress requests a certificate. Empty unless the controller is running.
pub fn metrics() -> String {
    let statuses = EXPORTED.lock().upgrade();
    // Only an invalid metric name or label name fails, and both are constant.
    let text = statuses.and_then(|statuses| encode(&statuses).ok());
    text.unwrap_or_default()
}

fn encode(statuses: &Statuses) -> prometheus::Result<String> {
    let registry = Registry::new();
    let gauge = |name: &str, help: &str| {
        let gauge = GaugeVec::new(Opts::new(name, help), &["namespace", "secret"])?;
        registry.register(Box::new(gauge.clone())).map(|()| gauge)
    };
    let expiry = gauge(
        "euston_acme_certificate_expiration_timestamp_seconds",
        "When the certificate in a Secret expires, or 0 if there is none.",
    )?;
    let failure = gauge(
        "euston_acme_certificate_last_failure_timestamp_seconds",
        "When an attempt to obtain the certificate last failed, or 0 if none has since the last success.",
    )?;
    for (key, status) in statuses.lock().iter() {
        for (gauge, time) in [(&expiry, status.expires), (&failure, status.failed_at)] {
            let time = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
            let sample = gauge.get_metric_with_label_values(&[&*key.namespace, &*key.name])?;
            sample.set(time.unwrap_or_default().as_secs_f64().floor());
        }
    }
    TextEncoder::new().encode_to_string(&registry.gather())
}
