//! Keeps the gateway's access log of each Service beside the output of workloads, and exports it like theirs.

use super::RecentLogs;
use super::buffer::Origin;
use super::clock::now;
use crate::logs::format::Stream;
use euston_gateway::model::ACCESS_LOG_KIND;
use euston_network::internal::AccessLog;
use euston_telemetry::Source;
use std::sync::Arc;
use std::time::SystemTime;

struct Access {
    logs: Arc<RecentLogs>,
    /// The node stands in for the pod.
    origin: Arc<Origin>,
}

impl RecentLogs {
    pub(crate) fn access_log(self: &Arc<Self>, node: &str) -> impl AccessLog {
        let origin = Arc::new(Origin {
            pod: node.into(),
            container: "gateway".into(),
            standby: false,
        });
        let logs = self.clone();
        Access { logs, origin }
    }
}

impl AccessLog for Access {
    fn write(&self, namespace: &str, name: &str, line: &[u8]) {
        let buffer = self.logs.buffer([namespace, ACCESS_LOG_KIND, name]);
        (self.logs).change(&buffer, |buffer| {
            buffer.push(now(), &self.origin, Stream::Stdout, line)
        });
        if euston_telemetry::exports_logs() {
            let source = Source::node(&self.origin.pod)
                .with("service.name", name)
                .with("service.namespace", namespace)
                .with("k8s.namespace.name", namespace)
                .with("k8s.container.name", &self.origin.container);
            euston_telemetry::log(&source, SystemTime::now(), Stream::Stdout.name(), line);
        }
    }
}
