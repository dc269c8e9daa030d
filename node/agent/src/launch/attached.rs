//! Containers that run for one attached client, as under `euston app run`.

use k8s_openapi::api::core::v1::Pod;

/// On a pod: the name of that container.
const ATTACHED: &str = "euston.dev/attached";

/// Whether this is such a container. `attempt` counts its earlier starts.
///
/// # Errors
/// If it is one, and must not start.
pub(super) fn check(
    pod: &Pod,
    container: &str,
    is_command: bool,
    attempt: i32,
) -> Result<bool, String> {
    let named = pod
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(ATTACHED));
    if named.is_none_or(|name| name != container) {
        Ok(false)
    } else if !is_command {
        Err("the image is a handler or a site, which runs no commands; Python and TypeScript need process mode".to_owned())
    } else if attempt > 0 {
        Err("the command was interrupted, and does not start again without its client".to_owned())
    } else {
        Ok(true)
    }
}
