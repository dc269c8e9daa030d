//! Completes the report of a container that failed at its start. Its status has only the last 2 KiB of a stack trace.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use serde_json::Value;

use super::progress::own_exit;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::text;

const LINES_MAX: i64 = 200;
const BYTES_MAX: i64 = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(5);

/// `why` describes one of the `pods`. It stays as it is if the log cannot be read.
pub(crate) async fn with_output(target: &Target, pods: &[Value], why: String) -> String {
    let found = tokio::time::timeout(TIMEOUT, complete(target, pods, &why)).await;
    found.ok().flatten().unwrap_or(why)
}

async fn complete(target: &Target, pods: &[Value], why: &str) -> Option<String> {
    let pod = pods
        .iter()
        .find(|pod| why.contains(text(&pod["metadata"]["name"])))?;
    let container = &pod["status"]["containerStatuses"][0];
    let end = own_exit(container)?;
    let message = text(&end["message"]).trim_end();
    let start = why
        .strip_suffix(message)
        .filter(|_| message.contains('\n'))?;
    let last_line = message.lines().next_back()?;
    let api: Api<Pod> = Api::namespaced(target.client.clone(), &target.namespace);
    // It may have restarted since its status was read.
    for previous in [false, true] {
        let params = LogParams {
            container: Some(text(&container["name"]).to_owned()),
            previous,
            tail_lines: Some(LINES_MAX),
            limit_bytes: Some(BYTES_MAX),
            ..LogParams::default()
        };
        let log = api
            .logs(text(&pod["metadata"]["name"]), &params)
            .await
            .unwrap_or_default();
        if log.len() >= message.len() && log.trim_end().ends_with(last_line) {
            return Some(format!("{}\n{}", start.trim_end(), log.trim_end()));
        }
    }
    None
}
