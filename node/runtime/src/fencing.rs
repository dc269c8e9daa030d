//! Waits on the permission of a fenced pod, which is suspended while its node has no lease.

use euston_sandbox::Permission;
use std::time::Duration;

/// How often a suspended guest's request checks whether it may proceed.
const RESUME_POLL: Duration = Duration::from_millis(10);
/// How often a request in flight checks whether its pod is suspended.
const SUSPENSION_POLL: Duration = Duration::from_millis(500);

/// Waits until the pod may run. Guards its guests' external effects.
pub(crate) async fn permitted(permission: &dyn Permission) {
    while !permission.is_given() {
        tokio::time::sleep(RESUME_POLL).await;
    }
}

/// Completes once the pod has been suspended for `duration` without a break.
pub(crate) async fn suspended_for(permission: &dyn Permission, duration: Duration) {
    while tokio::time::timeout(duration, permitted(permission))
        .await
        .is_ok()
    {
        tokio::time::sleep(SUSPENSION_POLL).await;
    }
}
