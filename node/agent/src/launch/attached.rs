//! Commands that start at most once: those of `euston app run`, and release commands.

use euston_api::release::{ATTACHED, COMMAND, RELEASE_COMMAND_LABEL};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

/// Whether the container runs for one attached client.
///
/// # Errors
/// If it must not start.
pub(super) fn check(
    pod: &Pod,
    container: &str,
    is_command: bool,
    has_run: bool,
) -> Result<bool, String> {
    let is_release_command = pod
        .labels()
        .get(COMMAND)
        .is_some_and(|label| label == RELEASE_COMMAND_LABEL)
        && pod
            .spec
            .iter()
            .flat_map(|spec| &spec.containers)
            .any(|one| one.name == container);
    if is_release_command && has_run {
        Err(
            "the command was interrupted by a restart of its node, and does not start again"
                .to_owned(),
        )
    } else if pod
        .annotations()
        .get(ATTACHED)
        .is_none_or(|name| name != container)
    {
        Ok(false)
    } else if !is_command {
        Err("the image is a handler or a site, which runs no commands; Python and TypeScript need process mode".to_owned())
    } else if has_run {
        Err("the command was interrupted, and does not start again without its client".to_owned())
    } else {
        Ok(true)
    }
}
